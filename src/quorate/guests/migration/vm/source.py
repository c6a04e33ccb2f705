"""The source side of a VM's migration, and its commands to the target."""

from __future__ import annotations

from contextlib import closing, suppress
from dataclasses import field
from typing import Any

from quorate.base.dataclass import dataclass
from quorate.base.errors import ClusterError
from quorate.guests.core.volumes.deletion import delete_volume
from quorate.guests.migration.copy import copy_disk
from quorate.guests.migration.disks import Plan, entries_of, rename_volumes, restore_entries, target_of
from quorate.guests.migration.old_volumes import disposable_volumes
from quorate.guests.migration.outgoing import (
    DECISION_SECONDS,
    STORAGE_SECONDS,
    OutgoingMigration,
    RemoteTarget,
    Say,
    SourceNode,
)
from quorate.guests.migration.preflight import VolumePlan
from quorate.guests.migration.protocol import (
    MigrationError,
    Place,
)
from quorate.guests.migration.records import Outgoing
from quorate.guests.migration.sockets import failing, nbd_socket, release_volumes, remove_sockets
from quorate.guests.migration.tunnel import Tunnel
from quorate.guests.migration.vm.connections import (
    is_filtered,
    send_connections,
    send_flows,
    translated_addresses,
)
from quorate.guests.migration.vm.hardware import Hardware, check_hardware
from quorate.guests.migration.vm.memory import Limits
from quorate.guests.migration.vm.processors import own_flags, refusal, with_flags
from quorate.guests.migration.vm.replica_source import ReplicaTransfer, settle_replication
from quorate.guests.migration.vm.shared_copies import free_shared_copies
from quorate.guests.migration.vm.target import EXTENSIONS, Start
from quorate.guests.migration.vm.tls import add_key, client_options
from quorate.guests.migration.vm.transfer import (
    cancel,
    mirror,
    offered_capabilities,
    proceed,
    send_memory,
    wait_until_cancelled,
)
from quorate.guests.qemu.config.configuration import config_lock, read_config, write_config
from quorate.guests.qemu.disks.image_locks import inherited_locks
from quorate.guests.qemu.hardware.nics import RUNNING_MTUS
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.qmp.monitor import Monitor
from quorate.guests.qemu.run.run_state import reactivate_disks
from quorate.guests.qemu.run.running_guests import tell
from quorate.guests.qemu.run.runtime import RuntimeFiles, running_pid
from quorate.guests.qemu.run.termination import end_process
from quorate.guests.qemu.write_tracking.markers import running_marker
from quorate.guests.qemu.write_tracking.site_bitmaps import Carried, bitmap_names, carried_states
from quorate.node.host import Host
from quorate.storage.backends.files.image_files import BLOCK
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages


@dataclass(kw_only=True)
class Way:
    """The transfer settings of a migration."""

    type: str = "secure"
    plan: Plan = field(default_factory=Plan)
    volumes: VolumePlan = field(default_factory=VolumePlan)
    mapping: dict[str, str] = field(default_factory=dict)
    """Maps source storages to target storages."""
    limits: Limits = field(default_factory=Limits)
    copy_speed: int = 0
    """Bytes per second for disks; 0: no limit."""
    machine: str | None = None
    processor: str | None = None
    """The guest's CPU model if the host CPU matters, that is, with KVM."""
    hardware: Hardware | None = None
    """Of a running guest."""
    with_connections: bool = True
    """Copy the firewall's tracked connections."""


class Journey(OutgoingMigration):
    """One migration as its source sees it: this node (`Source`) and the target (`Target`)."""

    def __init__(
        self, host: Host, record: Outgoing, way: Way, say: Say, patience: float = DECISION_SECONDS
    ) -> None:
        super().__init__(host, record, say, patience)
        self.way = way
        self.renamed: dict[str, str] = {}
        self.sizes: dict[str, int] = {}
        """Of the volumes on the target, by their names here."""
        self.features: list[str] = []
        """Extensions of the protocol that the target knows."""
        self.started: dict[str, Any] = {}
        self.replica: ReplicaTransfer | None = None
        self.site_states: Carried = {}

    def sends_bitmaps(self) -> bool:
        return bool(self.site_states) or (
            "backup_bitmaps" in self.features
            and running_marker(self.host.settings, self.record.vmid).exists()
        )


class Here(SourceNode):
    """This node, for `migrate` and `settle`."""

    _journey: Journey

    def __init__(self, journey: Journey) -> None:
        super().__init__(journey)
        self._qmp = KeptMonitor(self._host, self._vmid)

    def copy_disks(self) -> None:
        journey = self._journey
        if journey.replica is not None:
            journey.replica.replicate(journey.way.volumes.size_limits)
        if journey.way.plan.copied:
            journey.say("copying local disk images")
        with failing():
            for disk in journey.way.plan.copied:  # detect a missing one now, not after hours
                Storages(self._host).info(disk.file)
        for disk in journey.way.plan.copied:
            storage = target_of(disk.storage, journey.way.mapping)
            new = copy_disk(
                self._host,
                disk.file,
                storage,
                node=journey.record.target,
                address=journey.record.address,
                speed=journey.way.copy_speed,
                say=journey.say,
                route=journey.way.volumes.routes.get(disk.file),
            )
            journey.say(f"volume '{disk.file}' is '{new}' on the target")
            journey.renamed[disk.file] = new
        self._rename()  # the target's process looks for them under these names

    def mirror_disks(self) -> None:
        journey = self._journey
        disks = journey.way.plan.mirrored
        if journey.replica is not None:
            journey.replica.catch_up()
        if journey.way.type == "tls":
            with failing():
                add_key(self._host, self._vmid, self._qmp, "client", journey.started["key"])
        if disks:
            journey.say("starting storage migration")
            for disk in disks:
                new = journey.started["drives"][disk.keys[0]].partition(",")[0]
                journey.say(f"volume '{disk.file}' is '{new}' on the target")
                journey.renamed[disk.file] = new
            port = journey.started.get("nbd_port")
            mirror(
                self._qmp,
                [disk.keys[0] for disk in disks],
                (journey.record.address, port) if port else str(nbd_socket(self._host, self._vmid)),
                speed=journey.way.copy_speed,
                say=journey.say,
                clock=self._host.clock,
                tls=client_options(journey.record.target) if port else None,
                check=journey.check,
                sizes=journey.started.get("export_sizes"),
            )
            if journey.started.get("needs_flush") and journey.tunnel is not None:
                journey.tunnel.ask("flush", {}, STORAGE_SECONDS)
        self._rename()

    def transfer_memory(self) -> None:
        journey, uri = self._journey, journey_uri(self._journey)
        journey.say(f"starting online/live migration on {uri}")
        self._expect_move()  # now, to keep it out of the downtime
        has_connections = journey.way.with_connections and is_filtered(self._host, self._vmid)
        translated = translated_addresses(self._host, self._vmid)
        with failing():
            send_memory(
                self._qmp,
                uri,
                journey.way.limits,
                target=journey.started["capabilities"],
                tls=journey.record.target if journey.way.type == "tls" else None,
                mirrored=[disk.keys[0] for disk in journey.way.plan.mirrored],
                check=journey.check,
                say=journey.say,
                clock=self._host.clock,
                replica=journey.replica,
                with_bitmaps=journey.sends_bitmaps(),
                site_bitmaps=bitmap_names(journey.site_states),
            )
        journey.arrived = self._host.clock.monotonic()
        if has_connections and journey.tunnel is not None:
            send_connections(self._host, self._vmid, journey.tunnel, journey.say, translated)
        if translated and journey.tunnel is not None:
            send_flows(self._host, translated, journey.tunnel, journey.say)

    def cancel(self) -> None:
        if self._is_running():
            try:
                with failing():
                    cancel(self._qmp)
            except MigrationError:
                self._qmp.close()  # the next command uses a new connection
                raise

    def proceed(self) -> None:
        if not self._is_running():
            if self._journey.record.running:
                self._host.out.warning(f"VM {self._vmid} does not run any more: its process has ended")
            return
        with failing():
            wait_until_cancelled(self._qmp, self._host.clock)
            self._announce_return()
            if self._journey.record.was_paused:
                reactivate_disks(self._qmp, self._host.settings, self._vmid)
            else:
                proceed(self._qmp, self._host.clock)
        self._qmp.close()
        RuntimeFiles(self._host.settings, self._vmid).standby.unlink(missing_ok=True)
        tell(self._host)

    def unlock(self) -> None:
        self._qmp.close()
        settle_replication(self._host, self._journey.record, has_moved=False)
        self._wait_for_quorum()
        with failing(), config_lock(self._host, self._vmid):
            file = read_config(self._host, self._vmid)
            if file.current.values.get("lock") == "migrate":
                del file.current.values["lock"]
                record = self._journey.record
                if record.original:
                    restore_entries(file, record.original)
                else:
                    rename_volumes(file, {new: old for old, new in record.renamed.items()})
                write_config(self._host, self._vmid, file)
                copies = self._copies()
                free_shared_copies(self._host, file, copies, is_released=self._journey.is_dropped)

    def leave(self, place: Place) -> None:
        self._qmp.close()
        has_crashed = self._journey.record.running and not self._is_running()
        with failing():
            end_process(self._host, self._vmid)
        remove_sockets(self._host, self._vmid)
        release_volumes(self._host, self._vmid)
        if place is not Place.TARGET:
            for volume in self._journey.record.local:
                self._host.out.warning(
                    f"'{volume}' is kept on this node, since VM {self._vmid} was moved or removed otherwise"
                    f" meanwhile. Once nobody needs the disk: pvesm free {volume}"
                )
            return
        settle_replication(self._host, self._journey.record, has_moved=True, has_crashed=has_crashed)
        for volume in disposable_volumes(self._host, self._journey.record):
            try:
                delete_volume(self._host, volume)
            except StorageError as err:
                self._host.out.warning(f"removing local copy of '{volume}' failed - {err}")

    def forget(self) -> None:
        remove_sockets(self._host, self._vmid)
        self._journey.record.remove(self._host.settings)

    def close(self) -> None:
        """Release the monitor for other clients."""
        self._qmp.close()

    def _before_move(self) -> None:
        if self._journey.record.running:
            RuntimeFiles(self._host.settings, self._vmid).standby.touch()

    def _copies(self) -> set[str]:
        """Return the volumes that were created for the target."""
        journey = self._journey
        allocated = (text.partition(",")[0] for text in journey.started.get("drives", {}).values())
        return {*journey.record.renamed.values(), *journey.renamed.values(), *allocated}

    def _rename(self) -> None:
        """Write the target's volume names to the config, before the guest is paused."""
        journey = self._journey
        unknown = {new: old for old, new in journey.renamed.items() if old not in journey.sizes}
        if unknown and "size_limits" in journey.features and journey.tunnel is not None:
            sizes = journey.tunnel.ask("sizes", {"volumes": [*unknown]}, STORAGE_SECONDS)
            journey.sizes |= {old: sizes[new] for new, old in unknown.items()}
        if not journey.sizes and all(old == new for old, new in journey.renamed.items()):
            return
        record = journey.record
        with failing(), config_lock(self._host, self._vmid):
            file = read_config(self._host, self._vmid)
            restore_entries(file, record.original)
            record.renamed, record.original = dict(journey.renamed), entries_of(file, journey.renamed)
            record.save(self._host.settings)
            rename_volumes(file, journey.renamed, journey.sizes)
            write_config(self._host, self._vmid, file)

    def _is_running(self) -> bool:
        return running_pid(self._host.settings, self._vmid) is not None


class There(RemoteTarget):
    """The target, reached through a tunnel that is reopened for essential commands."""

    _journey: Journey

    def receive(self) -> None:
        journey, record = self._journey, self._journey.record
        vmid, host = record.vmid, journey.host
        forwards = []
        if record.running:
            sockets = [str(RuntimeFiles(host.settings, vmid).migration), str(nbd_socket(host, vmid))]
            remove_sockets(host, vmid)
            forwards = [(socket, socket) for socket in sockets]
        journey.tunnel = Tunnel(host, record.target, record.address, vmid, forwards)
        if journey.way.hardware is not None or journey.way.volumes.needs_drivers:
            self._check_offer(journey.way.hardware)
        if journey.way.processor is not None:
            self._check_processor(journey.way.processor)
        self._ask("receive", source=host.node, running=record.running, was_paused=record.was_paused)

    def _check_offer(self, hardware: Hardware | None) -> None:
        journey = self._journey
        offer = self._ask("describe")
        journey.features = offer["features"]
        if hardware is not None:
            check_hardware(journey.record.vmid, hardware, journey.record.target, offer)

    def _check_processor(self, model: str) -> None:
        journey, target = self._journey, self._journey.record.target
        here = own_flags(journey.host)
        answer = self._ask("processor", model=model, flags=sorted(here))
        argument = journey.way.hardware.cpu if journey.way.hardware is not None else model
        if lacking := with_flags(answer["missing"], argument, here, answer["flags"]):
            nodes = {journey.host.node: here, target: answer["flags"], **self._other_processors(model)}
            raise MigrationError(refusal(model, target, lacking, nodes))

    def _other_processors(self, model: str) -> dict[str, list[str]]:
        """Return the CPU flags of the other nodes that respond: the guest may migrate there next."""
        host, record = self._journey.host, self._journey.record
        found = {}
        with failing():
            members = host.cfs.members().nodes
        for name, member in sorted(members.items()):
            if member.online and name not in (host.node, record.target):
                with suppress(MigrationError, ClusterError):
                    tunnel = Tunnel(host, name, host.node_ip(name), record.vmid)
                    with closing(tunnel):
                        found[name] = tunnel.ask("processor", {"model": model, "flags": []})["flags"]
        return found

    def start(self) -> None:
        journey, way = self._journey, self._journey.way
        journey.say(f"starting VM {journey.record.vmid} on remote node '{journey.record.target}'")
        with failing(), Monitor(journey.host.settings, journey.record.vmid) as monitor:
            known = offered_capabilities(monitor, way.limits)
        drives = {}
        storages = Storages(journey.host)
        for disk in way.plan.mirrored:
            with failing():
                info = storages.info(disk.file)
            size = way.volumes.size_limits.get(disk.keys[0], info.size)
            if size % BLOCK:
                raise MigrationError(
                    f"the size of '{disk.file}' is no multiple of 4 KiB, and QEMU may end if it copies it:"
                    f" run 'qm resize {journey.record.vmid} {disk.keys[0]} +4K' first"
                )
            storage = target_of(disk.storage, way.mapping)
            drives[disk.keys[0]] = {"storage": storage, "format": info.format, "size": str(size)}
        with failing():
            conf = dict(read_config(journey.host, journey.record.vmid).current.values)
            unlocked = inherited_locks(journey.host, journey.record.vmid, conf)
            if "site_states" in journey.features:
                carried = carried_states(journey.host, journey.record.vmid, conf)
                journey.site_states = {key: states for key, states in carried.items() if key not in drives}
        if unlocked:
            journey.say(f"keeping locking=off for {', '.join(unlocked)}: the image is still locked")
        if way.hardware is not None and not way.hardware.kvm:
            conf["kvm"] = "0"  # also where the target has KVM: the guest would see another CPU
        if way.hardware is not None and way.hardware.mtus:
            conf[RUNNING_MTUS] = way.hardware.mtus
        wanted = Start(
            type=way.type,
            address=journey.record.address,
            machine=way.machine,
            cpu=way.hardware.cpu if way.hardware is not None else None,
            capabilities=known,
            drives=drives,
            config=conf,
            nbd_tls=way.type == "tls",
            shared_key=way.type == "tls",
            unlocked=unlocked,
            backup_bitmaps=journey.sends_bitmaps(),
            site_states=journey.site_states,
            size_limits=way.volumes.size_limits,
        )
        values = {
            name: value
            for name, value in vars_of(wanted).items()
            if name not in EXTENSIONS or name in journey.features
        }
        journey.started = self._ask("start", seconds=STORAGE_SECONDS, wanted=values)


def vars_of(wanted: Start) -> dict[str, object]:
    return {name: getattr(wanted, name) for name in wanted.__slots__}


def journey_uri(journey: Journey) -> str:
    """Return the URI at which the target listens for the memory."""
    return str(journey.started["uri"])
