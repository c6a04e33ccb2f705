"""The standby's half of a live move: a QEMU from this site's own config waits for the guest's memory.

The guest runs in it only once the link makes this site the owner. Functions raise QuorateError.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping
from contextlib import ExitStack, closing
from typing import Final

from quorate.cfs.sites import store as records
from quorate.config.sites.ownership import Role
from quorate.config.sites.records import Link
from quorate.guests.core.managed import announce_use
from quorate.guests.core.sites.runs import excluding_site_runs
from quorate.guests.migration.sockets import release_volumes
from quorate.guests.migration.vm import processors, waiting
from quorate.guests.migration.vm.hardware import check_hardware, offered_hardware
from quorate.guests.qemu.cloudinit import cloud_drive
from quorate.guests.qemu.config.configuration import config_lock, read_config
from quorate.guests.qemu.config.drives import Drive
from quorate.guests.qemu.confinement import policy
from quorate.guests.qemu.disks import firmware
from quorate.guests.qemu.hardware.nics import RUNNING_MTUS
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.qmp.monitor import Monitor
from quorate.guests.qemu.run import hooks
from quorate.guests.qemu.run.announce import announce
from quorate.guests.qemu.run.launch import launch
from quorate.guests.qemu.run.run_control import apply_runtime_options
from quorate.guests.qemu.run.running_guests import tell
from quorate.guests.qemu.run.runtime import RuntimeFiles, running_pid
from quorate.guests.qemu.write_tracking import lifecycle
from quorate.node.host import Host
from quorate.sites.connection import Connection
from quorate.sites.errors import SiteError
from quorate.sites.live.memory_stream import FD_NAME, receive_memory, rejected
from quorate.sites.live.offer import Offer, standby_blockers
from quorate.storage.storages import Storages

SILENCE: Final = 120.0
"""Seconds. No memory arrives during the last run of the disks."""
_ANNOUNCEMENTS: Final = {"initial": 50, "max": 550, "rounds": 5, "step": 100}
"""QEMU's defaults. Its own announcements have come before the guest was here."""


def receive(host: Host, vmid: int, site: str, offer: Offer, connection: Connection) -> None:
    """Return once the waiting QEMU has loaded the guest, and the other site was told so."""
    with ExitStack() as stack, ExitStack() as undo:
        with excluding_site_runs(host, vmid):
            link = _requested(host, vmid)
            discard(host, vmid)
            pid = _launch(host, vmid, site, link, offer)
        undo.callback(_discard_own, host, vmid, pid)
        ours, theirs = map(stack.enter_context, socket.socketpair())
        with Monitor(host.settings, vmid) as monitor, theirs:
            known = waiting.prepare_incoming(
                monitor, offer.capabilities, locks_late=True, with_bitmaps=False, tls=False
            )
            monitor.pass_fd(FD_NAME, theirs.fileno())
            monitor.execute("migrate-incoming", {"uri": f"fd:{FD_NAME}"})
        connection.channel.timeout = SILENCE
        connection.send({"capabilities": known})
        receive_memory(connection, ours)
        ours.shutdown(socket.SHUT_WR)
        with closing(KeptMonitor(host, vmid)) as kept:
            if not waiting.has_loaded(host, vmid, kept):
                raise rejected()
        undo.pop_all()  # the other site may release the guest from now on
    connection.send({"loaded": True})


def resume(host: Host, vmid: int) -> None:
    """Run the guest in the waiting QEMU. This site must own it."""
    with config_lock(host, vmid):
        conf = read_config(host, vmid).current.values
        announce_use(host, "qemu", vmid)
        lifecycle.attach(host, vmid, lifecycle.claim(host, vmid, conf))
        with Monitor(host.settings, vmid) as monitor:
            monitor.execute("cont")
            RuntimeFiles(host.settings, vmid).standby.unlink(missing_ok=True)
            monitor.execute("announce-self", _ANNOUNCEMENTS)
        apply_runtime_options(host, vmid, conf)
    tell(host)
    announce(host, vmid, conf, "running")


def discard(host: Host, vmid: int) -> None:
    """Kill the QEMU of a move that has failed, if there is one. Hold `excluding_site_runs`."""
    files = RuntimeFiles(host.settings, vmid)
    if files.standby.exists() and waiting.kill_waiting(host, vmid):
        files.remove()
        release_volumes(host, vmid)


def _discard_own(host: Host, vmid: int, pid: int) -> None:
    with excluding_site_runs(host, vmid):
        if running_pid(host.settings, vmid) in (pid, None):  # otherwise it belongs to a later move
            discard(host, vmid)


def _requested(host: Host, vmid: int) -> Link:
    link = records.read_link(host.cfs, vmid, fresh=True)
    if link is None or link.ownership.role is not Role.ARRIVING or not (link.is_live and link.has_copy):
        raise SiteError("it has not requested the running guest")
    return link


def _launch(host: Host, vmid: int, site: str, link: Link, offer: Offer) -> int:
    hardware = offer.hardware
    check_hardware(vmid, hardware, host.node, offered_hardware(host))
    if offer.model:
        own, lacking = processors.own_flags(host), processors.missing(host, offer.model, offer.flags)
        if lacking := processors.with_flags(lacking, hardware.cpu, offer.flags, own):
            nodes = {host.node: own, f"site '{site}'": offer.flags}
            raise SiteError(processors.refusal(offer.model, host.node, lacking, nodes))
    with config_lock(host, vmid):
        conf = {key: value for key, value in read_config(host, vmid).current.values.items() if key != "lock"}
        if blockers := [*standby_blockers(conf, link.dropped)]:
            raise SiteError("; ".join(blockers))
        if (reason := policy.reason_for_root(host, vmid, conf)) not in (None, policy.SWITCHED_OFF):
            raise SiteError(
                f"QEMU would read the guest's memory as root, since {reason}: move the guest without"
                f" '--online', or decide with 'qm confinement set {vmid} on' or 'off' at the standby's site"
            )
        conf = waiting.with_size_limits(conf, _size_limits(host, conf, offer.sizes))
        conf |= {RUNNING_MTUS: hardware.mtus} if hardware.mtus else {}
        conf |= {} if hardware.kvm else {"kvm": "0"}  # the guest would see another CPU
        cloud_drive.write_if_missing(host, vmid, conf)
        with hooks.starting(host, vmid, conf, migrated_from=site):
            return launch(
                host, vmid, conf, incoming="defer", machine=hardware.machine, cpu=hardware.cpu, standby=True
            )


def _size_limits(host: Host, conf: Mapping[str, str], sizes: Mapping[str, int]) -> dict[str, int]:
    """Return the sizes of the disks that this site's storage has rounded up."""
    limits = {}
    for key in sizes.keys() - {firmware.KEY}:
        if key not in conf or (drive := Drive.parse(conf[key])).volume is None:
            raise SiteError(f"its standby lacks the disk '{key}'")
        if (size := Storages(host).info(drive.volume).size) != sizes[key]:
            if size < sizes[key] or drive.format != "raw":
                raise SiteError(
                    f"'{key}' has {sizes[key]} bytes, but the standby's disk {size}: move the guest without"
                    " '--online'"
                )
            limits[key] = sizes[key]
    return limits
