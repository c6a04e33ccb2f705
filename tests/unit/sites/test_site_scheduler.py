"""When the next run to the other site is due, and what is reported meanwhile."""

from types import SimpleNamespace

from quorate.node.host import Host
from quorate.sites.overview import GuestState
from quorate.sites.service import scheduler
from tests.support.guests.vm_api import api as api
from tests.support.site_records import LINK, SENT, SITE


def after_freezes(api, *freezes):
    """Return the pause after the last run, and the problems that the guest has ten minutes later."""
    sent = {}
    board = SimpleNamespace(post=lambda _, entries: sent.update(entries[LINK]))
    runs = scheduler._Scheduler(Host(settings=api.settings, node="n1"), board)
    sender = scheduler._Sender(link=SENT, site=SITE, kind="lxc")
    for freeze in freezes:
        result = {"state": "a", "time": 0, "sizes": {}, "freeze": freeze, "repaired": 0, "verified": 0}
        runs._finish(100, sender, result, 0)
    flags = dict.fromkeys(("is_reported", "is_in_contact", "is_cleared"), True)
    entries = {"sent": sent, "standby": {}, "peer": {}}
    guest = GuestState(
        vmid=100,
        kind="lxc",
        node="n1",
        link=SENT,
        site=SITE,
        now=1e9,
        copy_time=1e9 - 600,
        **flags,
        **entries,
    )
    return sender.not_before, " ".join(problem.text for problem in guest.problems())


def test_one_long_freeze_does_not_suspend_the_protection(api):
    assert after_freezes(api, 25)[0] == 0
    pause, problems = after_freezes(api, 25, 25, 0.1, 25)
    assert pause == 2
    assert "freezes" not in problems


def test_container_that_always_freezes_long_is_spared_and_reported(api):
    pause, problems = after_freezes(api, 30, 25)
    assert pause == 500
    assert "behind, more than 60 s: each run freezes it for 25 s" in problems
