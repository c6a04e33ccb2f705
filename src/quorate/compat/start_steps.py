"""Single steps of a VM's start, which `quorate.guests.qemu.run.check` now performs together."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from quorate.base.errors import raising
from quorate.config.mappings import Kind
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.config.drives import EMPTY, Drive, drives
from quorate.guests.qemu.hardware.context import NodeFacts
from quorate.guests.qemu.hardware.layout import is_legacy_machine
from quorate.guests.qemu.host.cpus import affinity_cpus
from quorate.guests.qemu.host.node_checks import check_on_node
from quorate.guests.qemu.host.required_packages import missing_packages
from quorate.guests.qemu.passthrough.assignment import Assignment
from quorate.guests.qemu.passthrough.lifecycle import boots_from, release_devices, reserve_pci
from quorate.guests.qemu.passthrough.selection import select_directory, select_usb
from quorate.guests.qemu.passthrough.syntax import device_options
from quorate.node.host import Host
from quorate.storage.names import StorageError, VolumeMissingError
from quorate.storage.storages import Storages


def activate_volumes(host: Host, conf: Mapping[str, str]) -> None:
    """Check that every disk exists; `launch` activates them. A cloud-init volume is created if missing."""
    storages = Storages(host)
    with raising(GuestError, StorageError, ValueError):
        for key, drive in drives(conf):
            if drive.volume is not None and not drive.is_cloud_init:
                try:
                    storages.info(drive.volume)
                except VolumeMissingError as err:
                    advice = f": upload it, or empty the drive with 'qm set VMID --{key} none,media=cdrom'"
                    raise GuestError(f"'{key}': {err}{advice if drive.content == 'iso' else ''}") from err


def affinity_prefix(host: Host, conf: Mapping[str, str]) -> list[str]:
    """Return the command that binds QEMU and its threads to the CPUs in ``affinity``. Raises GuestError."""
    if "affinity" not in conf:
        return []
    usable, absent = affinity_cpus(host, conf["affinity"])
    if absent:
        host.out.warning(f"'affinity': node '{host.node}' has no CPU {absent}; the VM runs on {usable}")
    return ["taskset", "--cpu-list", usable]


def prepare_resources(host: Host, vmid: int, conf: Mapping[str, str], facts: NodeFacts) -> NodeFacts:
    """Acquire what the config needs before QEMU starts; return the facts with what was acquired.

    Hold the VM's lock. Raises GuestError; the caller then runs `release.release_node`.
    """
    if facts.resumes and facts.machine and is_legacy_machine(facts.machine):
        return facts  # that version ran the guest without the node's devices, so its state has none
    return replace(facts, devices=reserve_devices(host, vmid, conf))


def reserve_devices(host: Host, vmid: int, conf: Mapping[str, str]) -> Assignment:
    """Check all of the VM's devices, and reserve the PCI ones. No driver is detached yet.

    Call `release_devices` if this or the start fails.
    """
    release_devices(host, vmid)  # of a run that was not cleaned up
    usb = {
        key: select_usb(host, vmid, key, value, to_boot=boots_from(conf, key))
        for _, key, value in device_options(conf, Kind.USB)
    }
    directories = {
        key: str(select_directory(host, key, value)) for _, key, value in device_options(conf, Kind.DIRECTORY)
    }
    return Assignment(reserve_pci(host, vmid, conf), usb, directories)


def node_problems(host: Host, conf: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield each option that keeps the VM from starting here, with the reason. Changes nothing."""
    yield from missing_packages(conf, host.node)
    for key, text in conf.items():
        try:
            check_on_node(host, key, text, activate=False)
        except GuestError as err:
            yield key, str(err)


def without_missing_isos(host: Host, conf: Mapping[str, str]) -> dict[str, str]:
    """Return the config with an empty drive for each ISO image that this node lacks; warn about each."""
    usable = dict(conf)
    try:
        isos = [(key, drive) for key, drive in drives(conf) if drive.volume and drive.content == "iso"]
    except ValueError:
        return usable  # the start reports the invalid line
    for key, drive in isos:
        if drive.is_cdrom and (problem := _find_problem(host, drive.file)) is not None:
            host.out.warning(f"starting with an empty drive '{key}': {problem}")
            usable[key] = Drive(EMPTY, drive.options).to_text()
    return usable


def _find_problem(host: Host, volume: str) -> str | None:
    try:
        Storages(host).info(volume)
    except StorageError as err:
        return str(err)
    return None
