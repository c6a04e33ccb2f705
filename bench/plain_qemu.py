"""QEMU alone: processes in a lab's nodes that know nothing of us, and their monitors."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

from lab import LabError, Node
from lab.cluster import wait_mounted
from quorate.guests.migration.vm.memory import TLS_PRIORITY

DIRECTORY = "/run/bench"
TLS = "/run/bench-tls"
SECONDS = 180.0


class Monitor:
    """A synchronous QMP client that keeps the events it receives."""

    def __init__(self, endpoint: Path | socket.socket) -> None:
        """``endpoint``: the socket on which QEMU listens, or a connection that QEMU opened."""
        if isinstance(endpoint, socket.socket):
            self._socket = endpoint
        else:
            self._socket = socket.socket(socket.AF_UNIX)
            self._socket.connect(str(endpoint))
        self._socket.settimeout(SECONDS)
        self._lines = self._socket.makefile("r")
        self._events: list[Mapping[str, Any]] = []
        self._lines.readline()
        self.ask("qmp_capabilities")

    def ask(self, command: str, **arguments: object) -> Any:
        self._socket.sendall(json.dumps({"execute": command, "arguments": arguments}).encode())
        while True:
            answer = self._receive(f"the response to {command}")
            if "error" in answer:
                raise LabError(f"QEMU refuses {command}: {answer['error']['desc']}")
            if "return" in answer:
                return answer["return"]

    def wait_event(self, name: str, **data: object) -> float:
        """Return QEMU's timestamp of the next such event, in seconds, and discard the events before it."""
        while True:
            while self._events:
                event = self._events.pop(0)
                if event["event"] == name and data.items() <= event.get("data", {}).items():
                    return float(event["timestamp"]["seconds"] + event["timestamp"]["microseconds"] / 1e6)
            self._receive(f"the event {name}")

    def close(self) -> None:
        self._lines.close()
        self._socket.close()

    def _receive(self, awaited: str) -> Mapping[str, Any]:
        try:
            line = self._lines.readline()
        except OSError as err:
            raise LabError(f"QEMU did not send {awaited}: {err}") from err
        if not line:
            raise LabError(f"QEMU exited before it sent {awaited}.")
        message: Mapping[str, Any] = json.loads(line)
        if "event" in message:
            self._events.append(message)
        return message


@contextmanager
def qemu(node: Node, name: str, *words: str, paused: bool = True) -> Iterator[Monitor]:
    """Run a machine without devices until the block ends. It is emulated unless ``words`` select KVM."""
    place = f"{DIRECTORY}/{name}"
    node.run(["mkdir", "-p", DIRECTORY])
    command = ["qemu-system-x86_64", "-machine", "pc,accel=tcg", "-nodefaults", "-nographic"]
    command += ["-S"] if paused else []
    command += ["-qmp", f"unix:{place}.qmp,server=on,wait=off", "-pidfile", f"{place}.pid", "-daemonize"]
    node.run([*command, *words], timeout=SECONDS)
    monitor = Monitor(Path(f"/proc/{node.init}/root{place}.qmp"))
    try:
        yield monitor
    finally:
        monitor.close()
        node.run(["sh", "-c", f"kill -9 $(cat {place}.pid); rm -f {place}.*"])


def link_certificates(node: Node) -> None:
    """Put the node's certificate into `TLS`, under the names that QEMU looks for."""
    wait_mounted(node)
    node.run(["mkdir", "-p", TLS])
    for end in ("client", "server"):
        node.run(["ln", "-s", "/etc/pve/local/pve-ssl.pem", f"{TLS}/{end}-cert.pem"])
        node.run(["ln", "-s", "/etc/pve/local/pve-ssl.key", f"{TLS}/{end}-key.pem"])
    node.run(["ln", "-s", "/etc/pve/pve-root-ca.pem", f"{TLS}/ca-cert.pem"])


def use_tls(monitor: Monitor, endpoint: str, priority: str = TLS_PRIORITY) -> None:
    """With the certificates that `TLS` holds for this end."""
    values = {"dir": TLS, "endpoint": endpoint, "verify-peer": True, "priority": priority}
    monitor.ask("object-add", **{"qom-type": "tls-creds-x509", "id": endpoint, **values})
    monitor.ask("migrate-set-parameters", **{"tls-creds": endpoint})


@contextmanager
def listener(path: Path) -> Iterator[Callable[[], Monitor]]:
    """Yield a function that accepts the next QEMU that was started with ``-qmp unix:PATH``."""
    with socket.socket(socket.AF_UNIX) as server, ExitStack() as monitors:
        path.unlink(missing_ok=True)
        server.bind(str(path))
        server.listen()
        server.settimeout(SECONDS)

        def accept() -> Monitor:
            try:
                return monitors.enter_context(closing(Monitor(server.accept()[0])))
            except TimeoutError as err:
                raise LabError(f"No QEMU connected to {path} within {SECONDS:g} s.") from err

        yield accept
