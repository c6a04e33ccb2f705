"""The target side of a VM's migration: process, disks and config."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from dataclasses import field
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import raising
from quorate.cfs.witnesses import Announcement
from quorate.guests.core import recovery_notes
from quorate.guests.core.errors import GuestError
from quorate.guests.core.managed import announce_use, require_witnesses
from quorate.guests.migration.arrival import TargetNode
from quorate.guests.migration.disks import disks_of, storages_of
from quorate.guests.migration.incoming import Stage
from quorate.guests.migration.protocol import MigrationError, QuorumLostError
from quorate.guests.migration.records import Outgoing
from quorate.guests.migration.sockets import failing, release_volumes, remove_sockets
from quorate.guests.migration.vm.exports import NO_PORT, PORTS, Exports
from quorate.guests.migration.vm.replica_target import ArrivingReplica
from quorate.guests.migration.vm.tls import add_key, forget_key, new_key
from quorate.guests.migration.vm.waiting import has_loaded, kill_waiting, prepare_incoming, with_size_limits
from quorate.guests.qemu.config.configuration import config_lock, read_config, write_config
from quorate.guests.qemu.config.drives import Drive
from quorate.guests.qemu.disks.mirror_target import close_targets
from quorate.guests.qemu.disks.volumes import free_volumes
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.qmp.monitor import MonitorError, RefusedError
from quorate.guests.qemu.run import hooks
from quorate.guests.qemu.run.announce import announce_run_state
from quorate.guests.qemu.run.launch import launch
from quorate.guests.qemu.run.run_state import reactivate_disks
from quorate.guests.qemu.run.running_guests import tell
from quorate.guests.qemu.run.runtime import RuntimeFiles, running_pid
from quorate.guests.qemu.write_tracking.markers import running_marker
from quorate.guests.qemu.write_tracking.site_bitmaps import Carried, expect_states
from quorate.node.host import Host
from quorate.storage.names import guest_of
from quorate.storage.storages import Storages

EXTENSIONS: Final = (
    "config",
    "nbd_tls",
    "unlocked",
    "size_limits",
    "backup_bitmaps",
    "shared_key",
    "site_states",
)
"""Optional fields of `Start`. A source, also of 0.5, sends only those that the target lists."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """The source's parameters for starting the target's QEMU."""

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
    shared_key: bool = False
    """TLS uses a key that the target returns. Always true with the type ``tls``."""
    unlocked: list[str] = field(default_factory=list)
    """Disks that a fenced node has left locked, and that the source runs without locking."""
    backup_bitmaps: bool = False
    """The dirty bitmaps of incremental backups, or of ``site_states``, arrive with the memory."""
    site_states: Carried = field(default_factory=dict)
    size_limits: Mapping[str, int] = field(default_factory=dict)
    """By key: what the guest sees of a volume that is larger. A target that lists it has storage drivers."""


class Destination(TargetNode):
    """This node, for `Incoming`. Everything raises MigrationError."""

    kind = "qemu"

    def __init__(self, host: Host, vmid: int) -> None:
        super().__init__(host, vmid)
        self._qmp = KeptMonitor(host, vmid)
        self._exports = Exports(host, vmid, self._qmp)
        self.replica = ArrivingReplica(host, vmid)
        self._capabilities: list[str] = []
        self._announcement: Announcement | None = None
        self.wanted: Start | None = None
        self.started: dict[str, Any] = {}
        """What the source needs to know once the process waits."""

    def has_process(self) -> bool:
        return running_pid(self._host.settings, self._vmid) is not None

    def start(self) -> None:
        host, vmid, wanted = self._host, self._vmid, self.wanted
        if wanted is None:
            raise MigrationError("the source did not say what to start")
        with failing(), contextlib.ExitStack() as undo:
            undo.callback(self._free_shared)
            require_witnesses(host, self.kind, vmid)  # also keeps the imports for `cont` out of the downtime
            conf = dict(wanted.config or read_config(host, vmid, self._known.source).current.values)
            conf.pop("lock", None)
            drives = {
                key: self._exports.allocate(key, disk, Drive.parse(conf[key]))
                for key, disk in wanted.drives.items()
            }
            texts = {key: drive.to_text() for key, drive in drives.items()}
            self._launch(conf | texts, wanted)
            if wanted.site_states:
                expect_states(host, vmid, conf, wanted.site_states)
            self.started = {"drives": texts}
            if wanted.shared_key:
                self.started["key"] = new_key()
                add_key(host, vmid, self._qmp, "server", self.started["key"])
            self.started |= {"uri": self._listen(wanted), "capabilities": self._capabilities}
            if drives:
                self.started |= self._exports.start(drives, wanted.address if wanted.nbd_tls else None)
            undo.pop_all()

    def keep_volumes(self, volumes: list[str]) -> None:
        """Exempt the replica from the cleanup after a failure, even if this migration creates it."""
        self._known.before = sorted({*self._known.before, *volumes})
        self._known.save(self._host.settings)

    def claim_replica(self) -> None:
        if self.wanted is None or self.wanted.config is None:
            raise MigrationError("the source did not say what to start")
        self.replica.claim(self.wanted.config)

    def volume_sizes(self, volumes: list[str]) -> dict[str, int]:
        """Return the sizes that copied volumes have here."""
        with failing():
            return {volume: Storages(self._host).info(volume).size for volume in volumes}

    def flush(self) -> None:
        """Write the mirrored disks to stable storage, which QEMU does not do with ``cache=unsafe``."""
        with failing():
            for text in self.started["drives"].values():
                Storages(self._host).flush(Drive.parse(text).file)

    def is_complete(self) -> bool:
        return has_loaded(self._host, self._vmid, self._qmp)

    def record(self, stage: Stage, *, durable: bool = True) -> None:
        """A guest that waits for witnesses stays `Stage.HELD`, so that it can still go back to the source."""
        if stage is Stage.OWNED and self.running:
            self._announce()
        super().record(stage, durable=durable)

    def cont(self) -> bool:
        if running_pid(self._host.settings, self._vmid) is None:
            return False
        self._announce()
        if self.replica.is_claimed:
            self.close()
            self.replica.attach()
        try:
            monitor = self._qmp.open()
        except MonitorError:
            return False
        with failing():
            # Disks are written by the process from now on, not by the source
            with contextlib.suppress(RefusedError):
                monitor.execute("nbd-server-stop")
            if self._known.was_paused:
                reactivate_disks(monitor, self._host.settings, self._vmid)
            else:
                if monitor.execute("query-status")["status"] == "shutdown":
                    monitor.execute("quit")  # the guest powered off during the migration
                    return True
                monitor.execute("cont")
                self.resumed = self._host.clock.monotonic()
                RuntimeFiles(self._host.settings, self._vmid).standby.unlink(missing_ok=True)
        with contextlib.suppress(MonitorError):  # the guest runs; its next mirror closes them too
            close_targets(self._qmp)
        return True

    def unlock(self) -> None:
        self.close()
        self._exports.stop_servers()
        if self._record is None and Outgoing.path(self._host.settings, self._vmid).exists():
            return  # a late request: the lock is that of the guest's next migration
        with failing(), config_lock(self._host, self._vmid):
            if self._record is not None:
                forget_key(self._host, self._vmid)
                RuntimeFiles(self._host.settings, self._vmid).standby.unlink(missing_ok=True)
                tell(self._host)
                recovery_notes.hand_over(self._host.cfs, self._vmid, self._record.source, self._host.node)
            file = read_config(self._host, self._vmid)
            if file.current.values.get("lock") == "migrate":
                del file.current.values["lock"]
                write_config(self._host, self._vmid, file)
        # Without a record everything is already done, and the source missed the response
        if self._record is not None and self._record.running:
            state = "paused" if self._record.was_paused else "running"
            announce_run_state(self._host, self._vmid, file.current.values, state)

    def kill(self) -> None:
        self.close()
        with failing():
            if not kill_waiting(self._host, self._vmid):
                return
        self._exports.stop_servers()
        if RuntimeFiles(self._host.settings, self._vmid).standby.exists():
            self.replica.restore()
        RuntimeFiles(self._host.settings, self._vmid).remove()
        forget_key(self._host, self._vmid)
        release_volumes(self._host, self._vmid)
        tell(self._host)
        remove_sockets(self._host, self._vmid)

    def check_disks(self) -> None:
        with failing():
            file = read_config(self._host, self._vmid)
        local = (disk.file for disk in disks_of(file, storages_of(self._host)) if not disk.shared)
        self._require_volumes(volume for volume in local if guest_of(volume) == self._vmid)

    def _announce(self) -> None:
        if self._announcement is None or not self._announcement.is_valid:
            with raising(QuorumLostError, GuestError):
                self._announcement = announce_use(self._host, self.kind, self._vmid, patient=False)

    def _launch(self, conf: dict[str, str], wanted: Start) -> None:
        """Start QEMU so that the guest sees the same disk sizes as on the source."""
        limits = {key: size for key, size in wanted.size_limits.items() if key not in wanted.drives}
        limits |= {key: int(wanted.drives[key]["size"]) for key in self._exports.padded}
        conf = with_size_limits(conf, limits)
        with (
            config_lock(self._host, self._vmid),
            hooks.starting(self._host, self._vmid, conf, migrated_from=self._known.source),
        ):
            launch(
                self._host,
                self._vmid,
                conf,
                incoming="defer",
                machine=wanted.machine,
                cpu=wanted.cpu,
                standby=True,
                unlocked=wanted.unlocked,
            )

    def _free_shared(self) -> None:
        """Free the new volumes on shared storage, whose names the source has not learned."""
        storages = Storages(self._host)
        volumes = self._exports.volumes.values()
        if shared := [each for each in volumes if storages.storage(each.partition(":")[0]).shared]:
            self.kill()
            free_volumes(self._host, shared)

    def _listen(self, wanted: Start) -> str:
        monitor = self._qmp.open()
        if wanted.backup_bitmaps:
            running_marker(self._host.settings, self._vmid).touch()
        self._capabilities = prepare_incoming(
            monitor,
            wanted.capabilities,
            locks_late=not self._known.was_paused,
            with_bitmaps=wanted.backup_bitmaps,
            tls=wanted.type == "tls",
        )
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
        raise MigrationError(NO_PORT)

    def close(self) -> None:
        """Release the monitor for other clients."""
        self._qmp.close()
