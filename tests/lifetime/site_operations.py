"""What an admin does with a guest's standby at the second site, and what a guest may do there. No I/O."""

from dataclasses import replace

from tests.lifetime.operations import BIOS, OPERATIONS as AT_HOME, SHARED, Operation, fitting_places
from tests.lifetime.view import AWAY

PROTECT_SECONDS = 90
"""The command would wait for a cut link for a quarter of an hour."""
_WORK_WHILE_AWAY = ("start", "stop", "detach", "resize")


def choices(world, seen, name):
    """Return the argument lists of an operation that make sense at the guest's present site."""
    if name in ("destroy", "recover") and seen.vmid in world.takeovers:
        return []  # the other site may own it already
    if name in _AT_BOTH or seen.node != AWAY:
        return OPERATIONS[name].choices(world, seen)
    if seen.vmid in world.limited and name in ("add", "resize"):
        return []  # its pool at home would refuse the runs
    if name == "add" and seen.standby:  # the disk must suit the guest's job and storages at home
        usable = set(fitting_places(world, seen.standby)) - {*SHARED, "btrfs/subvol"}
        return [each for each in AT_HOME[name].choices(world, replace(seen, job={})) if each[1] in usable]
    return AT_HOME[name].choices(world, seen) if name in _WORK_WHILE_AWAY else []


def has_usable_standby(world, seen):
    standby = seen.standby
    return bool(
        standby
        and world.is_up(standby.node)
        and standby.role == "standby"
        and standby.link["has_copy"]
        and not seen.is_moving
    )


def _unsent(world, seen):
    is_id_taken = seen.vmid in world.view.orphans
    return [()] * (world.has_contact and not (seen.link.get("is_sending") or is_id_taken))


def _with_standby(world, seen):
    return [()] * has_usable_standby(world, seen)


def _other_site(seen):
    return "home" if seen.node == AWAY else "away"


def _protect(seen):
    return f"timeout --foreground -s INT {PROTECT_SECONDS} ha-manager protect $id --site {_other_site(seen)}"


def _take_over(seen, options=""):
    """``args`` does not travel, so root sets it on the standby."""
    is_needed = seen.is_vm and "args" not in seen.standby.sections[""]
    return f"qm set $id --skiplock 1 {BIOS}; " * is_needed + f"pvesr site takeover $id {options}"


_AT_BOTH = {
    "site-protect": Operation(8, _unsent, _protect, is_task=True),
    "site-unprotect": Operation(
        0.5,
        lambda world, seen: [()] * bool(seen.link.get("is_sending")),
        lambda seen: f"ha-manager unprotect $id --site {_other_site(seen)}",
    ),
    "rehearse": Operation(
        2,
        _with_standby,
        lambda seen: f"pvesr site rehearse $id --timeout {2 if seen.is_vm else 60}",  # the VMs never boot
        is_task=True,
        is_at_standby=True,
    ),
    "takeover": Operation(
        5,
        lambda world, seen: [(), *[("online",)] * seen.is_vm] * has_usable_standby(world, seen),
        lambda seen, *flags: _take_over(seen, " ".join(f"--{flag}" for flag in flags)),
        may="stop",
        is_task=True,
        is_at_standby=True,
    ),
    "force": Operation(
        1, _with_standby, lambda seen: _take_over(seen, "--force"), is_task=True, is_at_standby=True
    ),
}
OPERATIONS = AT_HOME | _AT_BOTH
