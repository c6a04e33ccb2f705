"""Decides with which options and saved state a VM starts, for a real start and for a prediction."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from quorate.config.guest import GuestFile
from quorate.guests.core.start_check import Purpose, StartResult, pending_objection
from quorate.guests.core.start_probe import Probe
from quorate.guests.qemu.config.changes import SECTION, coming
from quorate.guests.qemu.hardware.nics import RUNNING_MTUS
from quorate.guests.qemu.run.check import Request, check_start
from quorate.guests.qemu.run.termination import SUSPENDED
from quorate.guests.qemu.state.saved_state import SavedState


def predict(
    probe: Probe, vmid: int, file: GuestFile, purpose: Purpose, arriving: Collection[str]
) -> StartResult:
    """Return what a start of the VM on this node would find."""
    current, objection = file.current.values, None
    if current.get("lock") == SUSPENDED and (state := SavedState.of(current)) is not None:
        request = resume_request(vmid, current, state)
    elif purpose is Purpose.MIGRATION:
        request = Request(vmid=vmid, conf=current)
    else:
        unattended = purpose is Purpose.RECOVERY
        objection = objection_to_pending(probe, vmid, file, arriving) if unattended else None
        request = boot_request(vmid, current if objection else coming(file), unattended=unattended)
    result, _ = check_start(probe, replace(request, arriving=arriving))
    return result._replace(notes=(objection, *result.notes)) if objection else result


def boot_request(vmid: int, conf: Mapping[str, str], *, unattended: bool) -> Request:
    return Request(vmid=vmid, conf=conf, writes_cloud_init=True, omits_isos=unattended)


def resume_request(vmid: int, conf: Mapping[str, str], state: SavedState) -> Request:
    return Request(
        vmid=vmid,
        conf={**conf, RUNNING_MTUS: state.mtus},
        machine=state.machine or None,
        cpu=state.cpu or None,
        incoming="defer",
        state_volume=state.volume,
    )


def objection_to_pending(
    probe: Probe, vmid: int, file: GuestFile, arriving: Collection[str] = ()
) -> str | None:
    """Return why HA starts the VM without its pending changes, if it does."""
    if SECTION not in file:
        return None
    # Neither a migration by HA nor a replica brings the disk of a pending change
    present = [volid for volid in arriving if any(volid in value for value in file.current.values.values())]

    def check(conf: Mapping[str, str]) -> StartResult:
        return check_start(probe, replace(boot_request(vmid, conf, unattended=True), arriving=present))[0]

    return pending_objection(check(file.current.values), check(coming(file)))
