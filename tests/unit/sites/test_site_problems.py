"""What `GuestState.problems` reports for each state of a guest."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.config.sites.ownership import Ownership, Role
from quorate.config.sites.records import Link, Site
from quorate.sites.overview import GONE, REPAIR_SECONDS, GuestState

NOW = 1_800_000_000
_OWNED = Ownership(role=Role.OWNER, epoch="e", is_disclosed=True)
OWNER = GuestState(
    vmid=100,
    kind="qemu",
    node="n1",
    link=Link(id="l", site="s", ownership=_OWNED, phase="active", is_sending=True),
    site=Site(name="b", id="s"),
    now=NOW,
    is_reported=True,
    is_in_contact=True,
    is_cleared=True,
    sent={"state": "x"},
    standby={},
    peer={"role": Role.STANDBY},
    copy_time=NOW - 60,
)
STANDBY = replace(OWNER, link=Link(id="l", site="s"), sent={}, peer={"role": Role.OWNER, "is_sending": True})
FORCED = replace(OWNER.link, is_sending=False, ownership=Ownership(role=Role.OWNER, epoch="f", claim="e"))
ARRIVING = replace(STANDBY, link=replace(STANDBY.link, ownership=Ownership(role=Role.ARRIVING)))
RELEASED = replace(STANDBY.link, ownership=Ownership(role=Role.RELEASED))


@pytest.mark.parametrize(
    ("state", "change", "expected"),
    [
        (OWNER, {}, ""),
        (OWNER, {"copy_time": NOW - 61}, "late!"),
        (OWNER, {"copy_time": None}, "late"),
        (OWNER, {"copy_time": None, "sent": {"error": "full"}}, "late!"),
        (OWNER, {"sent": {"error": "full"}}, "failing"),
        (OWNER, {"is_in_contact": False}, "silent!"),
        (OWNER, {"is_in_contact": False, "is_cleared": False}, "waiting! silent!"),
        (
            OWNER,
            {"is_in_contact": False, "is_cleared": False, "link": replace(OWNER.link, wait=0)},
            "silent!",
        ),
        (OWNER, {"peer": {"dropped": ["its firewall (line 3: no such group)"]}}, "unfiltered!"),
        (OWNER, {"is_reported": False, "copy_time": None}, "silent!"),
        (OWNER, {"peer": {"is_conflict": True}}, "conflict!"),
        (OWNER, {"peer": {"role": GONE}}, "late!"),
        (OWNER, {"peer": {"is_offline": True}}, "silent!"),
        (OWNER, {"peer": {"dropped": ["args"]}}, ""),
        (OWNER, {"peer": {"dropped": ["net0 (bridge a)"], "problem": "gone"}}, "failing! incomplete"),
        (OWNER, {"peer": {"blockers": ["no memory"]}}, "incomplete!"),
        (OWNER, {"peer": {"rehearsal_error": "no boot"}}, "incomplete!"),
        (OWNER, {"sent": {"repaired": NOW - 1}}, "repaired"),
        (OWNER, {"sent": {"repaired": NOW - REPAIR_SECONDS}}, ""),
        (OWNER, {"peer": {"rewound": NOW - 9}}, "rewound"),
        (STANDBY, {"standby": {"rewound": NOW - 9}}, "rewound"),
        (OWNER, {"link": FORCED}, "unprotected"),
        (OWNER, {"link": FORCED, "peer": {"is_conflict": True}}, "conflict!"),
        (OWNER, {"link": replace(OWNER.link, is_sending=False), "copy_time": None}, ""),
        (OWNER, {"link": replace(OWNER.link, phase="halting")}, "moving"),
        (OWNER, {"link": replace(OWNER.link, phase="parked", problem="locked")}, "moving!"),
        (STANDBY, {}, ""),
        (ARRIVING, {}, "moving"),
        (ARRIVING, {"peer": {**STANDBY.peer, "is_offline": True}}, "moving!"),
        (STANDBY, {"peer": {**STANDBY.peer, "max_loss": 10}}, "late!"),
        (STANDBY, {"is_in_contact": False, "copy_time": NOW - 600}, "silent! late!"),
        (STANDBY, {"site": None}, "unprotected"),
        (STANDBY, {"peer": {"role": GONE}}, "unprotected"),
        (STANDBY, {"peer": {"role": Role.OWNER}}, "unprotected"),
        (STANDBY, {"peer": {"role": Role.DEPOSED}}, "conflict!"),
        (STANDBY, {"standby": {"problem": "missing"}}, "failing!"),
        (STANDBY, {"link": RELEASED, "is_in_contact": False}, "moving! silent!"),
    ],
)
def test_problems_of_a_state(state, change, expected):
    """An exclamation mark stands for an error."""
    problems = replace(state, **change).problems()
    assert " ".join(each.code + "!" * each.is_error for each in problems) == expected


def test_problems_name_their_cause_and_command():
    waiting = replace(OWNER, is_in_contact=False, is_cleared=False).problems()[0]
    assert "'pvesr site takeover 100 --force'" in waiting.text
    assert "'ha-manager protect 100 --site b'" in replace(OWNER, link=FORCED).problems()[0].text
    assert replace(OWNER, copy_time=NOW - 600, sent={"error": "full"}).problems()[0].text.endswith(": full")


def test_copy_of_a_failed_migration_is_not_advised_to_start():
    site = Site(name="migration-100", id="s", migration={"user": "mover@pve"})
    (problem,) = replace(STANDBY, site=site, peer={"role": GONE}).problems()
    assert "--force" not in problem.text


def test_new_node_of_a_guest_does_not_deny_its_standby_while_the_link_is_down():
    link = replace(OWNER.link, has_copy=True)
    state = replace(OWNER, link=link, sent={}, peer={}, copy_time=None, is_in_contact=False)
    assert "age is unknown until" in state.problems()[-1].text
