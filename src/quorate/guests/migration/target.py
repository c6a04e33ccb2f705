"""What a migration does on the node that the guest comes to: process, disks, the guest's file."""

from __future__ import annotations

import contextlib
import errno
import signal
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from quorate.cfs.client import CfsError
from quorate.config.guest import path_of
from quorate.guests import recovery_notes
from quorate.guests.migration.allocation import reporting_growth
from quorate.guests.migration.disks import disks_of, local_storages, storages_of
from quorate.guests.migration.edges import KeptMonitor, failing, nbd_socket, remove_sockets
from quorate.guests.migration.incoming import Stage
from quorate.guests.migration.memory import TLS_OBJECT, capabilities, parameters_of_target
from quorate.guests.migration.protocol import MigrationError, Place
from quorate.guests.migration.records import Arriving, Outgoing
from quorate.guests.migration.tls import add_credentials
from quorate.guests.power import GuestError
from quorate.guests.qemu.announce import announce
from quorate.guests.qemu.configuration import config_lock, owner_of, read_config, write_config
from quorate.guests.qemu.drives import Drive
from quorate.guests.qemu.launch import launch
from quorate.guests.qemu.mirror_target import may_unmap
from quorate.guests.qemu.monitor import Monitor, MonitorError, RefusedError
from quorate.guests.qemu.runtime import RuntimeFiles, running_pid, send_signal, wait_for_end
from quorate.guests.qemu.whereabouts import tell
from quorate.node.host import Host
from quorate.storage.names import StorageError, guest_of
from quorate.storage.storages import Storages

PORTS: Final = range(60000, 60050)
"""Where memory and disks are awaited, if they do not come through SSH."""
_NO_PORT: Final = f"no free port from {PORTS[0]} to {PORTS[-1]} for the migration"
LOADED_SECONDS: Final = 60.0
"""From the last byte until the process has digested everything."""
KILL_SECONDS: Final = 10.0
POLL_SECONDS: Final = 0.005
EXTENSIONS: Final = ("config", "nbd_tls", "unlocked")
"""Fields of `Start` that version 0.1.0 refuses: a source sends them only if the target lists them."""
LATE_LOCKS: Final = "late-block-activate"
ARRIVED: Final = ("paused", "prelaunch", "postmigrate", "running", "shutdown", "suspended", "io-error")


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """How the process is to be started, as the source asks."""

    type: str
    address: str
    machine: str | None = None
    cpu: str | None = None
    capabilities: list[str] = field(default_factory=list)
    """Those that the source's QEMU knows."""
    drives: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """To be mirrored, by key: ``storage``, ``format`` and ``size`` in bytes."""
    config: Mapping[str, str] | None = None
    """The guest's options. This node may not yet see the disks that the source has just renamed."""
    nbd_tls: bool = False
    """Disks arrive over TLS, not through SSH."""
    unlocked: list[str] = field(default_factory=list)
    """Disks that a fenced node has left locked, and that the source runs without locking."""


class Destination:
    """This node, for `Incoming`. Everything raises MigrationError."""

    def __init__(self, host: Host, vmid: int) -> None:
        self._host = host
        self._vmid = vmid
        self._qmp = KeptMonitor(host, vmid)
        self._record = Arriving.load(host.settings, vmid)
        self._capabilities: list[str] = []
        self.wanted: Start | None = None
        self.started: dict[str, Any] = {}
        """What the source needs to know once the process waits."""
        self.resumed: float | None = None
        """When the guest went on here."""

    @property
    def running(self) -> bool:
        return self._record is not None and self._record.running

    @property
    def source(self) -> str | None:
        return self._record.source if self._record is not None else None

    def expect(self, source: str, *, running: bool, was_paused: bool) -> None:
        """Who comes; written down with the first stage."""
        if running_pid(self._host.settings, self._vmid) is not None:
            raise MigrationError(f"VM {self._vmid} already running")
        if self._record is None:
            self._record = Arriving(vmid=self._vmid, source=source, running=running, was_paused=was_paused)

    def stage(self) -> Stage:
        return Stage(self._record.stage) if self._record is not None else Stage.NONE

    def record(self, stage: Stage, *, durable: bool = True) -> None:
        record = self._known
        if stage is Stage.RECEIVING:
            record.before = self._disks()
        record.stage = stage
        record.update(self._host.settings, durable=durable)

    def forget(self) -> None:
        if self._record is not None:
            self._record.remove(self._host.settings)
        self._record = None

    def start(self) -> None:
        host, vmid, wanted = self._host, self._vmid, self.wanted
        if wanted is None:
            raise MigrationError("the source did not say what to start")
        with failing():
            conf = dict(wanted.config or read_config(host, vmid, self._known.source).current.values)
            conf.pop("lock", None)
            drives = self._allocate(conf, wanted.drives)
            conf |= drives
            with config_lock(host, vmid):
                launch(
                    host,
                    vmid,
                    conf,
                    incoming="defer",
                    machine=wanted.machine,
                    cpu=wanted.cpu,
                    standby=True,
                    unlocked=wanted.unlocked,
                )
            self.started = {"drives": drives, "uri": self._listen(wanted), "capabilities": self._capabilities}
            if drives:
                self.started |= self._export(wanted, drives)

    def flush(self) -> None:
        """Write the mirrored disks to stable storage, which QEMU does not do with ``cache=unsafe``."""
        with failing():
            for text in self.started["drives"].values():
                Storages(self._host).flush(Drive.parse(text).file)

    def is_complete(self) -> bool:
        end = self._host.clock.monotonic() + LOADED_SECONDS
        while running_pid(self._host.settings, self._vmid) is not None:
            try:
                state = self._qmp.execute("query-status")["status"]
            except MonitorError:
                self.close()
                return False
            if state in ARRIVED or self._host.clock.monotonic() >= end:
                return state in ARRIVED
            self._host.clock.sleep(POLL_SECONDS)
        return False

    def place(self) -> Place | None:
        if not self._host.cfs.quorate():
            return None
        try:
            owner = owner_of(self._host, self._vmid)
        except CfsError:
            return None
        if owner == self._host.node:
            return Place.TARGET
        return Place.SOURCE if owner is not None and owner == self.source else Place.OTHER

    def is_locked(self) -> bool:
        with failing():
            file = read_config(self._host, self._vmid, self._known.source)
        return file.current.values.get("lock") == "migrate"

    def is_taken_over(self) -> bool:
        try:
            file = read_config(self._host, self._vmid)
        except GuestError:
            return False
        return file.current.values.get("lock") != "migrate"

    def give_back(self) -> None:
        root = self._host.cfs.root
        here, there = (path_of(node, "qemu", self._vmid) for node in (self._host.node, self._known.source))
        try:
            (root / here).rename(root / there)
        except OSError as err:
            raise MigrationError(f"failed to move config file back: {err.strerror}") from err

    def cont(self) -> bool:
        if running_pid(self._host.settings, self._vmid) is None:
            return False
        try:
            monitor = self._qmp.open()
        except MonitorError:
            return False
        with failing():
            # Disks are written by the process from now on, not by the source
            with contextlib.suppress(RefusedError):
                monitor.execute("nbd-server-stop")
            if self._known.was_paused:
                return True
            if monitor.execute("query-status")["status"] == "shutdown":
                monitor.execute("quit")  # the guest switched itself off on the way
            else:
                monitor.execute("cont")
                self.resumed = self._host.clock.monotonic()
                RuntimeFiles(self._host.settings, self._vmid).standby.unlink(missing_ok=True)
        return True

    def unlock(self) -> None:
        self.close()
        if self._record is None and Outgoing.path(self._host.settings, self._vmid).exists():
            return  # a late request: the lock is that of the guest's next migration
        with failing(), config_lock(self._host, self._vmid):
            if self._record is not None:
                RuntimeFiles(self._host.settings, self._vmid).standby.unlink(missing_ok=True)
                tell(self._host)
                recovery_notes.hand_over(self._host.cfs, self._vmid, self._record.source, self._host.node)
            file = read_config(self._host, self._vmid)
            if file.current.values.get("lock") == "migrate":
                del file.current.values["lock"]
                write_config(self._host, self._vmid, file)
        # Without a record all was done before, and the source has not heard of it
        if self._record is not None and self._record.running:
            state = "paused" if self._record.was_paused else "running"
            announce(self._host, self._vmid, file.current.values, state)

    def kill(self) -> None:
        self.close()
        # At once: while it waits for memory it hears nothing, and nothing of it is worth keeping.
        if (pid := running_pid(self._host.settings, self._vmid)) is not None:
            if not RuntimeFiles(self._host.settings, self._vmid).standby.exists():
                return  # the guest was started or resumed here since
            send_signal(self._host.settings, self._vmid, signal.SIGKILL)
            if not wait_for_end(pid, KILL_SECONDS):
                raise MigrationError(f"process {pid} does not end: it hangs in the kernel")
        RuntimeFiles(self._host.settings, self._vmid).remove()
        tell(self._host)
        remove_sockets(self._host, self._vmid)

    def check_disks(self) -> None:
        with failing():
            file = read_config(self._host, self._vmid)
        storages, missing = Storages(self._host), []
        for disk in disks_of(file, storages_of(self._host)):
            if not disk.shared and guest_of(disk.file) == self._vmid:
                try:
                    storages.info(disk.file)
                except StorageError:
                    missing.append(disk.file)
        if missing:
            raise MigrationError(
                f"VM {self._vmid} did not arrive on node '{self._host.node}': its file was moved there by"
                f" hand, without {', '.join(missing)}. Move it back to the node that has these disks"
            )

    def free_disks(self) -> None:
        storages, before = Storages(self._host), self._known.before
        with failing():
            for volume in self._disks():
                storage, _, name = volume.partition(":")
                if volume in before or f"{storage}:" in before:
                    continue  # of a storage that was not there, nobody knows what it had
                if name:
                    storages.free(volume)
                else:
                    storages.activate(storage)  # says why it cannot be used any more

    @property
    def _known(self) -> Arriving:
        if self._record is None:
            raise MigrationError("there is no migration to this node")
        return self._record

    def _disks(self) -> list[str]:
        """The guest's on storages that are this node's alone; ``NAME:`` for one that cannot be used now."""
        storages, found = Storages(self._host), []
        with failing():
            names = local_storages(self._host)
        for name in names:
            try:
                volumes = storages.volumes(name, content="images", vmid=self._vmid)
                found += [str(volume["volid"]) for volume in volumes]
            except StorageError:
                found.append(f"{name}:")
        return found

    def _allocate(self, conf: Mapping[str, str], wanted: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
        """New disks for those that are mirrored; by key, as the guest's file will name them."""
        storages = Storages(self._host)
        found = {}
        for key, disk in wanted.items():
            size = int(disk["size"])
            with reporting_growth(self._host, disk["storage"], self._vmid, f"{key}: allocating"):
                volume = storages.allocate(
                    disk["storage"], self._vmid, size, format=disk["format"], thin=True
                )
            found[key] = Drive(volume, Drive.parse(conf[key]).options).to_text()
        return found

    def _listen(self, wanted: Start) -> str:
        monitor = self._qmp.open()
        self._capabilities = [each["capability"] for each in monitor.execute("query-migrate-capabilities")]
        both = capabilities(wanted.capabilities, self._capabilities)
        if not self._known.was_paused:
            # Lock the images only when the guest resumes. If this node died before that, a file server
            # would keep its locks, and the source could not resume the guest.
            both = [entry | {"state": True} if entry["capability"] == LATE_LOCKS else entry for entry in both]
        monitor.execute("migrate-set-capabilities", {"capabilities": both})
        if wanted.type == "tls":
            add_credentials(self._host, self._qmp, "server")
        monitor.execute("migrate-set-parameters", parameters_of_target(tls=wanted.type == "tls"))
        if wanted.type == "secure":
            uri = f"unix:{RuntimeFiles(self._host.settings, self._vmid).migration}"
            monitor.execute("migrate-incoming", {"uri": uri})
            return uri
        name = f"[{wanted.address}]" if ":" in wanted.address else wanted.address
        for port in PORTS:
            uri = f"tcp:{name}:{port}"
            try:
                monitor.execute("migrate-incoming", {"uri": uri})
                return uri
            except RefusedError as err:
                if "in use" not in err.reason:
                    raise
        raise MigrationError(_NO_PORT)

    def _export(self, wanted: Start, drives: Mapping[str, str]) -> dict[str, object]:
        """Open the disks for the source to write to; return what it needs to know of that.

        The server is reached through SSH, or by TLS with a certificate of this cluster.
        """
        monitor = self._qmp.open()
        options = {key: Drive.parse(text) for key, text in drives.items()}
        found: dict[str, object] = {
            "needs_flush": any(drive.options.get("cache") == "unsafe" for drive in options.values())
        }
        if wanted.nbd_tls:
            with _listen_without_delay(wanted.address) as listener:
                monitor.pass_fd("nbd", listener.fileno())
                found["nbd_port"] = listener.getsockname()[1]
            address = {"type": "fd", "data": {"str": "nbd"}}
            monitor.execute("nbd-server-start", {"addr": address, "tls-creds": TLS_OBJECT})
        else:
            path = str(nbd_socket(self._host, self._vmid))
            monitor.execute("nbd-server-start", {"addr": {"type": "unix", "data": {"path": path}}})
        nodes, files = block_nodes(monitor), _file_nodes(monitor)
        for key, drive in options.items():
            # Without discard=on, a raw drive allocates the zeroes written to it. The file below it does not.
            is_sparse = drive.format == "raw" and may_unmap(self._host, drive.file)
            name, node = f"drive-{key}", files[key] if is_sparse else nodes[key]
            export = {"type": "nbd", "id": name, "name": name, "node-name": node, "writable": True}
            monitor.execute("block-export-add", export)
        return found

    def close(self) -> None:
        """Leave the monitor to others."""
        self._qmp.close()


def block_nodes(monitor: Monitor) -> dict[str, str]:
    """QEMU's names of the disks' contents, by the guest's keys."""
    return {
        block["device"].removeprefix("drive-"): block["inserted"]["node-name"]
        for block in monitor.execute("query-block")
        if "inserted" in block
    }


def _file_nodes(monitor: Monitor) -> dict[str, str]:
    """Return the block nodes of the disks' image files, by the guest's keys."""
    return {
        block["device"].removeprefix("drive-"): block["parent"]["node-name"]
        for block in monitor.execute("query-blockstats")
        if "parent" in block
    }


def _listen_without_delay(address: str) -> socket.socket:
    """Listen on a free port with TCP_NODELAY, which accepted connections inherit.

    QEMU 7.2 does not set it, so its NBD replies would wait up to 40 ms for the source's delayed ACK.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    for port in PORTS:
        try:
            listener = socket.create_server((address, port), family=family)
        except OSError as err:
            if err.errno != errno.EADDRINUSE:
                raise MigrationError(f"unable to listen on {address}, port {port}: {err.strerror}") from err
        else:
            listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return listener
    raise MigrationError(_NO_PORT)
