"""Destinations of a disk mirror as QEMU block options, opened so that a thin disk stays thin.

A mirror copies holes as "write zeroes" requests. These allocate space unless the destination may unmap.
QEMU before 10.1 even reads the holes of a preallocated qcow2 image as data, so zeroes are detected too.
"""

from __future__ import annotations

import secrets
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from quorate.base.commands import CommandError, start
from quorate.guests.qemu.drives import Drive
from quorate.guests.qemu.kept_monitor import KeptMonitor
from quorate.guests.startup import is_true
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages

NODE_PREFIX: Final = "mirror-"
"""Of the QEMU block nodes that mirrors write to."""
SERVER_SECONDS: Final = 30.0
"""For qemu-nbd to start, and to exit."""
KILL_SECONDS: Final = 2.0
POLL_SECONDS: Final = 0.02
_UNMAP: Final = {"discard": "unmap", "detect-zeroes": "unmap"}


def new_node_name() -> str:
    """Return a unique name: the destination of a disk move lives on as the guest's disk."""
    return f"{NODE_PREFIX}{secrets.token_hex(6)}"


@dataclass(frozen=True, kw_only=True)
class MirrorTarget:
    """A newly allocated volume. It must read as zeroes: what the source never allocated is not copied."""

    driver: str
    options: Mapping[str, object]
    node: str = field(default_factory=new_node_name)


def local_target(host: Host, volume: str, node: str | None = None) -> MirrorTarget:
    """Describe a new volume on this node. Raises StorageError."""
    storages, node = Storages(host), node or new_node_name()
    # Not the source's io_uring: it is unsafe on CIFS, and QEMU 7.2 can hang at the end of a new qcow2 file.
    file = {
        "driver": "file",
        "filename": storages.path(volume),
        "node-name": f"{node}-file",
        "aio": "threads",
    }
    zeroes = _UNMAP if may_unmap(host, volume) else {"detect-zeroes": "on"}
    return MirrorTarget(driver=storages.info(volume).format, options={"file": file, **zeroes}, node=node)


def nbd_target(server: Mapping[str, object], export: str, tls: Mapping[str, str] | None) -> MirrorTarget:
    """Describe an export of another QEMU. ``server``: a QMP socket address; ``tls``: the client's options."""
    return MirrorTarget(driver="nbd", options={"server": server, "export": export, **_UNMAP, **(tls or {})})


@contextmanager
def served_target(host: Host, volume: str) -> Iterator[MirrorTarget]:
    """Serve a new volume from a process of its own, for a copy that the guest will not switch to.

    If the volume's storage hangs, QEMU can disconnect and the guest continues. Raises StorageError.
    """
    storages = Storages(host)
    options = [f"--format={storages.info(volume).format}", "--aio=threads", "--cache=none"]
    options += ["--discard=unmap"] if may_unmap(host, volume) else []
    with tempfile.TemporaryDirectory(prefix="quorate-mirror-") as directory:
        socket, log = Path(directory, "socket"), Path(directory, "log")
        argv = ["setpriv", "--pdeathsig", "KILL", "--", "qemu-nbd", *options, f"--socket={socket}"]
        try:
            with log.open("wb") as errors:
                server = start([*argv, "--", storages.path(volume)], stderr=errors)
        except CommandError as err:
            raise StorageError(f"unable to open '{volume}': {err}") from err
        try:
            deadline = host.clock.monotonic() + SERVER_SECONDS
            while not socket.exists():
                if server.poll() is not None or host.clock.monotonic() >= deadline:
                    raise StorageError(f"unable to open '{volume}': {log.read_text().strip() or 'timeout'}")
                host.clock.sleep(POLL_SECONDS)
            yield nbd_target({"type": "unix", "path": str(socket)}, "", None)
            with suppress(subprocess.TimeoutExpired):  # it closes the image when QEMU disconnects
                server.wait(SERVER_SECONDS)
        finally:
            server.kill()
            with suppress(subprocess.TimeoutExpired):  # it hangs with its storage
                server.wait(KILL_SECONDS)


def apply_drive_options(monitor: KeptMonitor, image: Mapping[str, Any], drive: Drive) -> None:
    """Give a `local_target` that has become the guest's disk the drive's own handling of zeroes.

    ``image``: as ``query-block`` shows it. Raises MonitorError.
    """
    discards = drive.options.get("discard") == "on"
    zeroes = "unmap" if discards else "on"
    options = {
        "driver": image["drv"],
        "node-name": image["node-name"],
        "file": f"{image['node-name']}-file",
        "read-only": image["ro"],
        "cache": {name: image["cache"][name] for name in ("direct", "no-flush")},
        "discard": "unmap" if discards else "ignore",
        "detect-zeroes": zeroes if is_true(drive.options.get("detect_zeroes", "1")) else "off",
    }
    monitor.execute("blockdev-reopen", {"options": [options]})


def may_unmap(host: Host, volume: str) -> bool:
    """Check whether zeroes should become holes in a new, still empty volume. Raises StorageError.

    A volume that its storage preallocated keeps its space. Warns if a thin volume cannot stay thin.
    """
    storages = Storages(host)
    info = storages.info(volume)
    if info.used >= info.size:
        return False
    if info.format != "raw":
        return True
    probe = ["fallocate", "--punch-hole", "--length", "4096", "--", storages.path(volume)]
    if host.run(probe, check=False).status == 0:
        return True
    host.out.warning(
        f"the file system of '{volume}' cannot punch holes, so the copy of a running VM's disk may take its"
        " full size there. To keep it thin, use format qcow2 or copy it while the VM is stopped"
    )
    return False
