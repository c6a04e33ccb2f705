"""Launches QEMU for a VM of this node.

Each VM has a cgroup of its own below ``qemu.slice``, so that it outlives the service or the session that
started it.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from typing import Final

from quorate.base.errors import raising
from quorate.base.process.commands import CommandError, Result
from quorate.base.process.units import in_vm_scope, is_systemd_running
from quorate.guests.core.config.sizing import MIB
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.config.drives import DISKS, drive_of, nics
from quorate.guests.qemu.disk_view.locks import invalidate_stopped_views
from quorate.guests.qemu.disks.firmware import KEY, firmware_of, missing_file_error
from quorate.guests.qemu.disks.image_locks import excused_locks
from quorate.guests.qemu.disks.tpm_process import release_tpm, start_tpm, stop_tpm
from quorate.guests.qemu.disks.volume_access import Protocol, VolumeAccess
from quorate.guests.qemu.disks.volumes import activate_volumes
from quorate.guests.qemu.hardware.context import Layout
from quorate.guests.qemu.host.cpus import affinity_prefix, with_cpu_facts
from quorate.guests.qemu.host.host_resources import prepare_resources, provided_memory
from quorate.guests.qemu.host.installed import qemu_version
from quorate.guests.qemu.host.kvm import kvm_works
from quorate.guests.qemu.passthrough.lifecycle import attach_devices
from quorate.guests.qemu.run.command import (
    CommandLineError,
    Machine,
    build,
    describe,
    memory_of,
    uses_kvm,
    without_locking,
)
from quorate.guests.qemu.run.release import release_node
from quorate.guests.qemu.run.running_guests import tell
from quorate.guests.qemu.run.runtime import DIRECTORY, RuntimeFiles, running_pid
from quorate.guests.qemu.run.taps import check_taps, connect_taps
from quorate.guests.qemu.run.termination import kill_process
from quorate.guests.qemu.write_tracking.hooks import tracked_start
from quorate.node.host import Host
from quorate.node.net.bridge_ports import BridgeError, bridge_mtu
from quorate.storage.driver import Feature
from quorate.storage.location import BlockDevice, File, RbdImage
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages

START_SECONDS: Final = 30.0
"""Extended for large memory and for each NIC."""
PINNING_FACTOR: Final = 4
"""With a PCI device of the node, all memory is allocated and pinned before QEMU reports its start."""
SCOPE_SECONDS: Final = 10.0
"""How long systemd may take to notice that the VM's last process has exited."""
STOP_UNIT: Final = "pve-guests-stop.service"
"""Shuts the guests down before the node, if it is active."""
CLEANUP_UNIT: Final = "pve-guests-cleanup.service"
"""Does the same for the guests that are left after HA has stopped."""
POLL_SECONDS: Final = 0.1
MAX_SECTOR_SIZE: Final = 4096
"""QEMU rounds requests up to the sector size of the storage."""
MAX_WEIGHT: Final = 10_000
"""The kernel's; the original's older scale goes higher."""


def machine_of(host: Host, *, machine: str | None = None, cpu: str | None = None) -> Machine:
    """Describe what this node offers. ``machine``, ``cpu``: as the source of a migration runs it."""
    storages = Storages(host)
    facts = Machine(
        kvm=kvm_works(host.settings.at("/dev/kvm")),
        processors=os.cpu_count() or 1,
        path_of=storages.path,
        supports_io_uring=storages.supports_io_uring,
        access_of=partial(_access, storages),
        is_padded=partial(_is_padded, storages),
        vhost=host.settings.at("/dev/vhost-net").exists(),
        machine=machine,
        cpu=cpu,
        name=host.node,
        qemu=qemu_version(host),
        bridge_mtu=partial(_bridge_mtu, host),
    )
    return with_cpu_facts(host, facts)


def launch(
    host: Host,
    vmid: int,
    conf: Mapping[str, str],
    *,
    incoming: str | None = None,
    machine: str | None = None,
    cpu: str | None = None,
    seconds: float | None = None,
    standby: bool = False,
    unlocked: Collection[str] = (),
) -> int:
    """Start QEMU with this config; return its PID. Raises GuestError, and then nothing runs.

    Hold the VM's lock. ``incoming``: ``unix:PATH``, ``defer``: it waits for the state of a VM that runs on
    another node. ``seconds``: the timeout, by default based on the VM's size. Activates the VM's volumes.
    ``standby``: it is the target of a migration, and opens the disks in ``unlocked`` without locking.
    """
    if running_pid(host.settings, vmid) is not None:
        raise GuestError(f"VM {vmid} already running")
    invalidate_stopped_views(host.settings, vmid)
    is_held = incoming is not None
    with tracked_start(host, vmid, conf, is_held=is_held, standby=standby) as pause, ExitStack() as undo:
        activate_volumes(host, vmid, conf)
        undo.callback(release_node, host, vmid)
        offered = replace(machine_of(host, machine=machine, cpu=cpu), resumes=incoming is not None)
        offered = prepare_resources(host, vmid, conf, offered)
        pid = _start(host, vmid, conf, offered, incoming, seconds, unlocked if standby else None, pause)
        undo.pop_all()
    return pid


def _start(
    host: Host,
    vmid: int,
    conf: Mapping[str, str],
    offered: Machine,
    incoming: str | None,
    seconds: float | None,
    unlocked: Collection[str] | None,
    more_arguments: Sequence[str],
) -> int:
    """``unlocked``: None unless the process is the target of a migration."""
    with raising(GuestError, CommandLineError, StorageError, ValueError):
        offered = replace(offered, supports_io_uring=partial(is_safe_for_io_uring, host))
        command = build(vmid, conf, offered, incoming=incoming)
        if not uses_kvm(conf, available=offered.kvm) and conf.get("kvm") is None:
            host.out.line("KVM does not work on this node: the VM runs by software emulation (slow)")
        for note in command.notes:
            host.out.line(note)
        if incoming is None and command.layout is Layout.STANDARD:
            _check_content(host, conf)
        share = processor_share(conf)
        bridges = {number: nic for number, nic in nics(conf) if nic.bridge is not None}
        usual = START_SECONDS + max(0, memory_of(conf) // 1024 - START_SECONDS) + 5 * len(bridges)
        usual *= PINNING_FACTOR if offered.devices.pci else 1
    check_taps(host, vmid, conf)
    _check_firmware(host, conf)
    words = without_locking(command.argv, excused_locks(host, vmid, conf) if unlocked is None else unlocked)
    words = [*words, *more_arguments]
    _arm_shutdown(host)
    stop_tpm(host, vmid)  # of a start that was killed
    RuntimeFiles(host.settings, vmid).remove()
    host.settings.at(DIRECTORY).mkdir(parents=True, exist_ok=True)
    if unlocked is not None:
        RuntimeFiles(host.settings, vmid).standby.touch()
    try:
        start_tpm(host, vmid, conf, partial(_run, host), is_new=incoming is None)
        attach_devices(host, vmid, conf, offered.devices)
        with provided_memory(host, describe(vmid, conf, offered)):
            result = _run(host, str(vmid), [*affinity_prefix(host, conf), *words], seconds or usual, share)
        if result.stderr.strip():
            host.out.error(result.stderr.strip())
        pid = running_pid(host.settings, vmid)
        if result.status != 0 or pid is None:
            raise GuestError(f"start failed: QEMU exited with code {result.status}{_cause(result.stderr)}")
    except BaseException:
        release_tpm(host, vmid)
        raise
    try:
        connect_taps(host, vmid, conf)
    except GuestError:
        kill_process(host, vmid, pid)  # a VM never runs without a device that it was given
        RuntimeFiles(host.settings, vmid).remove()
        raise
    tell(host)
    return pid


def _check_content(host: Host, conf: Mapping[str, str]) -> None:
    storages = Storages(host)
    for key, drive in ((key, drive_of(key, conf[key])) for key in DISKS if key in conf):
        storage = drive.file.partition(":")[0]
        if drive.content == "images" and "images" not in storages.storage(storage).contents:
            raise GuestError(
                f"'{key}': storage '{storage}' does not support content-type 'images': add it to the"
                " storage's content, or move the disk"
            )


def _bridge_mtu(host: Host, bridge: str) -> int | None:
    try:
        return bridge_mtu(host, bridge)
    except BridgeError:
        return None  # check_taps refuses the start; 'qm showcmd' works without the bridge


def _access(storages: Storages, volid: str) -> VolumeAccess:
    protocols = {BlockDevice: Protocol.DEVICE, RbdImage: Protocol.RBD}
    return VolumeAccess(
        protocol=protocols.get(type(storages.location(volid)), Protocol.FILE),
        direct_io=Feature.DIRECT_IO in storages.features(volid),
    )


def _is_padded(storages: Storages, volid: str) -> bool:
    """Volume managers round sizes up to whole MiB, and a file that was copied from one keeps that size."""
    if not isinstance(storages.location(volid), File):
        return True
    try:
        return storages.info(volid).size % MIB == 0
    except StorageError:
        return False  # QEMU reports why it cannot open the file


def _cause(stderr: str) -> str:
    """Return QEMU's error message for the task's last line, which is all that the HA status shows."""
    lines = [line for line in stderr.splitlines() if line.startswith("qemu") and ": warning: " not in line]
    return f": {lines[-1].split(': ', 1)[-1]}" if lines else ""


def is_safe_for_io_uring(host: Host, volume: str) -> bool:
    """QEMU 7.2 hangs if io_uring completes a short read at once, as it can in a file's partial last sector.

    qemu-img leaves such a sector in a qcow2 image that it has created or snapshotted.
    """
    storages = Storages(host)
    location = storages.location(volume)
    try:
        is_aligned = not isinstance(location, File) or location.path.stat().st_size % MAX_SECTOR_SIZE == 0
    except OSError:
        return False  # QEMU reports why it cannot open the file
    return is_aligned and storages.supports_io_uring(volume)


def processor_share(conf: Mapping[str, str]) -> list[str]:
    """Return the systemd properties for ``cpulimit`` (CPUs) and ``cpuunits`` (weight, usually 100)."""
    found = []
    if (limit := float(conf.get("cpulimit", "0"))) > 0:
        found.append(f"--property=CPUQuota={round(limit * 100)}%")
    if "cpuunits" in conf:
        found.append(f"--property=CPUWeight={min(int(conf['cpuunits']), MAX_WEIGHT)}")
    return found


def has_systemd(host: Host) -> bool:
    """Return whether VMs run in systemd scopes on this node."""
    return is_systemd_running(host.settings)


def _arm_shutdown(host: Host) -> None:
    """Activate the shutdown units now: during a slow boot they still wait for units ordered before them."""
    if not has_systemd(host):
        return
    try:
        host.run(
            ["systemctl", "start", "--job-mode=ignore-dependencies", STOP_UNIT, CLEANUP_UNIT],
            timeout=SCOPE_SECONDS,
        )
    except CommandError as err:
        host.out.warning(f"the node's shutdown may kill this VM, check 'systemctl status {STOP_UNIT}': {err}")


def _run(host: Host, unit: str, words: list[str], seconds: float, properties: Sequence[str] = ()) -> Result:
    scope = []
    if has_systemd(host):
        scope = in_vm_scope((), f"VM {unit}", f"--unit={unit}", *properties)
    end = host.clock.monotonic() + SCOPE_SECONDS
    while True:
        with _private_files():
            try:
                result = host.run([*scope, *words], timeout=seconds, check=False)
            except CommandError as err:
                raise GuestError(f"start failed: {err}") from err
        busy = result.status != 0 and "transient scope unit" in result.stderr
        if not busy or host.clock.monotonic() >= end:
            return result
        host.clock.sleep(POLL_SECONDS)


@contextmanager
def _private_files() -> Iterator[None]:
    """Restrict QEMU's sockets to root: access to one gives full control of the VM."""
    before = os.umask(0o077)
    try:
        yield
    finally:
        os.umask(before)


def _check_firmware(host: Host, conf: Mapping[str, str]) -> None:
    firmware = firmware_of(conf)
    if firmware is None:
        return
    if not host.settings.at(firmware.code).exists():
        raise GuestError(missing_file_error(firmware.code, host.node))
    if KEY not in conf:
        host.out.warning(f"no {KEY}: what the guest changes in its UEFI settings is lost when the VM ends")
