"""Predicts whether QEMU could open the sockets and output files that a VM's ``args`` name.

Nothing is connected to or created.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_address
from itertools import pairwise
from posixpath import dirname
from typing import Final

from quorate.guests.core.start_check import Checklist
from quorate.guests.qemu.run.input_files import split_value
from quorate.node.host import Host

_SHORT_FORMS: Final = ("serial", "parallel", "monitor", "qmp", "qmp-pretty", "debugcon")
"""Their values are ``BACKEND:TARGET``."""
_CREATED_BY_LAUNCH: Final = ("/run/qemu-server", "/var/run/qemu-server")


def check_endpoints(host: Host, checks: Checklist, arguments: Sequence[str]) -> None:
    """Check for the sockets to connect to, the directories of new files, and the addresses to listen on."""
    for option, value in pairwise(arguments):
        if not (option.startswith("-") and (parts := split_value(value))):
            continue
        backend, values = _as_chardev(option.lstrip("-"), parts)
        for path in _required_paths(backend, values):
            is_required = path.startswith("/") and not path.startswith(_CREATED_BY_LAUNCH)
            if is_required and not host.settings.at(path).exists():
                checks.block("args", f"'args': '{path}' does not exist on node '{host.node}'")
        if _is_on(values, "server") and _is_foreign(address := values.get("host", "").strip("[]")):
            checks.block("args", f"'args': node '{host.node}' has no address '{address}' to listen on")


def _as_chardev(option: str, parts: Sequence[str]) -> tuple[str, Mapping[str, str]]:
    """Return the backend and properties of a ``-chardev`` that needs the same as this option."""
    values = dict(part.partition("=")[::2] for part in parts)
    backend, _, target = parts[0].partition(":")
    if option == "chardev":
        return values.get("backend", backend), values
    if option == "object":
        return "file", {"path": values.get("mem-path", values.get("file", ""))}
    if option == "D":
        return "file", {"path": parts[0]}
    if option == "spice":
        return "socket", {"server": "on", "host": values.get("addr", ""), "path": values.get("addr", "")}
    if option == "vnc":
        values["server"] = "off" if _is_on(values, "reverse") else "on"
        target = target if backend == "unix" else parts[0]
    elif option not in _SHORT_FORMS:
        return "", {}
    values |= {"path": target, "host": target.rpartition(":")[0]}
    return "socket" if backend == "unix" else backend, values


def _required_paths(backend: str, values: Mapping[str, str]) -> Iterator[str]:
    path = "" if _is_on(values, "abstract") else values.get("path", "")
    yield dirname(values.get("logfile", ""))
    if backend in ("file", "pipe") or _is_on(values, "server"):
        yield dirname(path)
    elif backend == "socket" and not (_is_on(values, "reconnect") or _is_on(values, "reconnect-ms")):
        yield path


def _is_on(values: Mapping[str, str], key: str) -> bool:
    return values.get(key, "off") not in ("off", "no", "n", "false", "0")


def _is_foreign(address: str) -> bool:
    try:
        with socket.socket(socket.AF_INET if ip_address(address).version == 4 else socket.AF_INET6) as trial:
            trial.bind((address, 0))
    except ValueError:  # a name, or all addresses
        return False
    except OSError as err:
        return err.errno == errno.EADDRNOTAVAIL
    return False
