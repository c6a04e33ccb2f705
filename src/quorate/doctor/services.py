"""Checks that a node's daemons run and that its API responds. Proxmox VE nodes are checked alike."""

from __future__ import annotations

import http.client
import re
import ssl
from typing import Final

from quorate.base.settings import API_PORT
from quorate.doctor.facts import Failure

UNITS: Final = ("pvedaemon", "pveproxy", "pvestatd", "qmeventd")
"""Every node needs these. Corosync, pmxcfs and the HA daemons have their own checks."""
SHOW_UNITS: Final = ("systemctl", "show", "--property=Id,LoadState,ActiveState,SubState,Job", *UNITS)
CONNECT_SECONDS: Final = 4.0
"""The kernel accepts a connection even on an overloaded node; this allows for two lost SYN packets."""
RESPONSE_SECONDS: Final = 15.0


def parse_stopped_units(output: str) -> dict[str, str]:
    """Return the state of each installed unit that is neither running nor starting (see `SHOW_UNITS`)."""
    stopped = {}
    for block in output.split("\n\n"):
        unit = dict(re.findall(r"^(\w+)=(.*)$", block, re.MULTILINE))
        name = unit.get("Id", "").removesuffix(".service")
        if name not in UNITS or unit.get("LoadState") == "not-found":
            continue
        if unit.get("SubState") == "auto-restart":
            stopped[name] = "failed"
        elif unit.get("ActiveState") in ("inactive", "failed") and not unit.get("Job"):
            stopped[name] = "masked" if unit.get("LoadState") == "masked" else unit["ActiveState"]
    return stopped


def probe_api(address: str, port: int = API_PORT) -> Failure | None:
    """Send a request that needs no login; return None if the API responds."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # no secret is sent
    connection = http.client.HTTPConnection(address, port, timeout=CONNECT_SECONDS)
    try:
        connection.connect()
    except OSError as e:
        return Failure(e.strerror or str(e))
    try:
        connection.sock.settimeout(RESPONSE_SECONDS)
        connection.sock = context.wrap_socket(connection.sock)
        connection.request("GET", "/api2/json/access/domains")
        response = connection.getresponse()
        response.read()
    except TimeoutError:
        return Failure(f"no response in {RESPONSE_SECONDS:g} s", slow=True)
    except (OSError, http.client.HTTPException) as e:
        return Failure(str(e) or type(e).__name__)
    finally:
        connection.close()
    return None if response.status == 200 else Failure(f"HTTP status {response.status}")
