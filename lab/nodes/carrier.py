"""Pass the carrier of a node's cables on to its emulated NICs, so that the node notices a pulled cable.

Runs beside QEMU, in its namespaces, as ``python3 carrier.py QMP_SOCKET``, and exits with it.
"""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import time
from typing import IO

RETRY_SECONDS = 0.2


def main(path: str) -> None:
    qmp = socket.socket(socket.AF_UNIX)
    while qmp.connect_ex(path):  # QEMU is starting; if it fails, its PID namespace takes this process along
        time.sleep(RETRY_SECONDS)
    stream = qmp.makefile("rw")
    _execute(stream, "qmp_capabilities")
    with subprocess.Popen(["ip", "-oneline", "monitor", "link"], stdout=subprocess.PIPE) as monitor:
        assert monitor.stdout
        _copy_carriers(stream)
        for _event in monitor.stdout:
            _copy_carriers(stream)


def _copy_carriers(stream: IO[str]) -> None:
    for cable in json.loads(subprocess.check_output(["ip", "-json", "link", "show", "type", "veth"])):
        _execute(
            stream, "set_link", name=cable["ifname"].replace("eth", "tap"), up="LOWER_UP" in cable["flags"]
        )


def _execute(stream: IO[str], command: str, **arguments: object) -> None:
    print(json.dumps({"execute": command, "arguments": arguments}), file=stream, flush=True)
    for line in stream:
        response = json.loads(line)
        if "error" in response:
            sys.exit(f"QEMU refused {command}: {response['error']}")
        if "return" in response:
            return


if __name__ == "__main__":
    main(sys.argv[1])
