"""Checks this node's guests, with the code that would build their QEMU command lines or LXC configs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from quorate.base.dataclass import dataclass
from quorate.config import cpu_models, storage
from quorate.config.availability import ha
from quorate.config.fw.model import Level
from quorate.config.guest import DIRECTORIES, GuestFile, path_of
from quorate.doctor.checks.containers import config_findings
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config import options as container_options
from quorate.guests.lxc.run.prerequisites import static_busybox
from quorate.guests.qemu.cloudinit import cloud_init
from quorate.guests.qemu.config.changes import coming
from quorate.guests.qemu.config.drives import UNUSED, drives, nics, volumes
from quorate.guests.qemu.disks import tpm
from quorate.guests.qemu.disks.firmware import firmware_of, missing_file_error
from quorate.guests.qemu.hardware.context import MAX_COUNT, CommandLineError, NodeFacts
from quorate.guests.qemu.hardware.machine_type import check_installed, parse_machine
from quorate.guests.qemu.run.command import build
from quorate.storage.backends.table import DRIVERS
from quorate.takeover.services import firewall_faults, is_firewall_enabled, unsupported_bridges
from quorate.takeover.subject import Finding, Subject, blocker, warning


@dataclass(frozen=True, slots=True)
class _Shared:
    """What all VMs are checked against; read once."""

    subject: Subject
    node: NodeFacts
    storages: Mapping[str, storage.Storage]
    bridges: Mapping[str, str]
    managed: Mapping[str, object]
    has_firewall: bool


def local_guests(subject: Subject, kind: str) -> list[int]:
    """List the VMIDs of this node's VMs (``qemu``) or containers (``lxc``)."""
    directory = subject.settings.mountpoint / "nodes" / subject.node / DIRECTORIES[kind]
    return sorted(int(path.stem) for path in directory.glob("*.conf") if path.stem.isdecimal())


def check_guests(subject: Subject) -> Iterator[Finding]:
    """Yield the findings of each guest on this node. Raises OSError."""
    models = cpu_models.parse_cpu_models(subject.read(cpu_models.PATH))
    shared = _Shared(
        subject,
        NodeFacts(
            kvm=True,
            processors=MAX_COUNT,
            path_of="/{}".format,
            name=subject.node,
            qemu=subject.qemu,
            custom_cpu_models=lambda: models,
        ),
        storage.parse_storages(subject.read(storage.FILE)),
        unsupported_bridges(subject),
        ha.managed_resources(subject.read(ha.RESOURCES_FILE)),
        is_firewall_enabled(subject.read("firewall/cluster.fw")),
    )
    for vmid in local_guests(subject, "lxc"):
        yield from _container(shared, vmid, GuestFile(subject.read(path_of(subject.node, "lxc", vmid)), vmid))
    for vmid in local_guests(subject, "qemu"):
        file = GuestFile(subject.read(path_of(subject.node, "qemu", vmid)), vmid)
        conf = coming(file)
        name = _name("VM", vmid, conf.get("name"))
        found = list(_hardware(shared, vmid, name, conf))
        yield from found
        yield from _storages(shared, name, ha.resource_id("qemu", vmid), volumes(conf))
        yield from _saved_states(subject, name, file)
        try:
            yield from _network(shared, vmid, name, conf)
            yield from _helpers(subject, name, conf)
        except ValueError as err:
            if not any(str(err) in finding.problem for finding in found):
                yield blocker(name, str(err))


def _name(kind: str, vmid: int, name: str | None) -> str:
    return f"{kind} {vmid} ({name})" if name else f"{kind} {vmid}"


def _container(shared: _Shared, vmid: int, file: GuestFile) -> Iterator[Finding]:
    conf = file.current.values
    name = _name("container", vmid, conf.get("hostname"))
    try:
        yield from (warning(name, text) for text in config_findings(vmid, file.current))
    except ValueError as err:
        yield blocker(name, str(err))
        return
    points = container_options.mount_points(conf)
    yield from _storages(
        shared, name, ha.resource_id("lxc", vmid), ((p.key, p.volid) for p in points if p.volid)
    )
    for nic in container_options.nics(conf):
        if nic.bridge is not None and nic.bridge in shared.bridges:
            yield blocker(name, f"'{nic.key}' is on the {shared.bridges[nic.bridge]} '{nic.bridge}'")
    if "env" in container_options.section_values(file.current):
        try:
            static_busybox(shared.subject.settings)
        except GuestError as err:
            yield blocker(name, str(err))


def _hardware(shared: _Shared, vmid: int, name: str, conf: Mapping[str, str]) -> Iterator[Finding]:
    """A build stops at the first refused option, so repeat it without that option to find the next one."""
    rest = dict(conf)
    for _ in range(len(conf) + 2):  # each round removes an option, or the machine version
        try:
            unused = build(vmid, rest, shared.node).unused
        except CommandLineError as err:
            yield blocker(name, str(err))
            key = next((key for key in rest if f"'{key}'" in str(err)), None)
            if key is None:
                return
            value = rest.pop(key)
            if key == "machine" and "q35" in value and value != "q35":
                rest[key] = "q35"  # its PCIe devices are not at fault
        else:
            if unused:
                yield warning(name, f"settings without effect: {', '.join(unused)}")
            if "args" in conf:
                yield warning(name, "'args' is passed to Debian's QEMU, and was not checked")
            return


def _storages(shared: _Shared, name: str, sid: str, volids: Iterable[tuple[str, str]]) -> Iterator[Finding]:
    local = []
    for key, volid in volids:
        entry = shared.storages.get(volid.partition(":")[0])
        report = warning if key in UNUSED else blocker
        if entry is None:
            yield report(name, f"'{key}': the storage of '{volid}' is not configured")
        elif entry.kind not in DRIVERS:
            yield report(name, f"'{key}': '{volid}' is on a storage of type '{entry.kind}': move it first")
        elif not entry.shared and key not in UNUSED:
            local.append(key)
    if local and sid in shared.managed:
        yield blocker(name, f"HA could not recover it on another node: {', '.join(local)} on local storage")


def _saved_states(subject: Subject, name: str, file: GuestFile) -> Iterator[Finding]:
    if "vmstate" in file.current.values:
        yield blocker(
            name, "it is hibernated, and may not resume in Debian's QEMU: start it, and shut it down"
        )
    for snapshot in file:
        values = file[snapshot].values
        if "vmstate" not in values:
            continue
        try:
            check_installed(parse_machine(values.get("runningmachine", "")), subject.qemu, subject.node)
        except ValueError:
            problem = f"is from machine '{values['runningmachine']}', which Debian's QEMU cannot load"
        else:
            problem = "may not load in Debian's QEMU"
        yield warning(name, f"the RAM of snapshot '{snapshot}' {problem}")


def _network(shared: _Shared, vmid: int, name: str, conf: Mapping[str, str]) -> Iterator[Finding]:
    is_filtered = shared.has_firewall and is_firewall_enabled(shared.subject.read(f"firewall/{vmid}.fw"))
    for number, nic in nics(conf):
        if nic.bridge is not None and nic.bridge in shared.bridges:
            yield blocker(name, f"'net{number}' is on the {shared.bridges[nic.bridge]} '{nic.bridge}'")
    if is_filtered:
        yield from firewall_faults(shared.subject, name, f"firewall/{vmid}.fw", Level.GUEST)


def _helpers(subject: Subject, name: str, conf: Mapping[str, str]) -> Iterator[Finding]:
    """Check what a start needs besides QEMU. Raises ValueError."""
    firmware = firmware_of(conf)
    if firmware is not None and not subject.settings.at(firmware.code).exists():
        yield blocker(name, missing_file_error(firmware.code, subject.node))
    if tpm.KEY in conf and not subject.settings.at(tpm.SETUP).exists():
        yield blocker(name, "its TPM needs the packages 'swtpm' and 'swtpm-tools'")
    if any(drive.is_cloud_init for _, drive in drives(conf)):
        cloud_init.kind_of(conf)
