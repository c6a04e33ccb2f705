"""How long a network change stays on trial."""

import pytest

from quorate.base.clock import Clock
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.node.files import HostFileError
from quorate.node.host import Host
from quorate.node.netchange import trial, witnesses


@pytest.mark.parametrize(
    ("is_armed", "has_quorum", "seconds"), [(True, False, 30), (True, True, 300), (False, False, 300)]
)
def test_long_trial_ends_before_the_watchdog_resets_the_node(
    tmp_path, monkeypatch, is_armed, has_quorum, seconds
):
    slept = []
    clock = Clock(monotonic=lambda: sum(slept), sleep=slept.append)
    host = Host(settings=Settings(root=tmp_path), node="n1", clock=clock)
    if is_armed:
        host.settings.watchdog_active.mkdir(parents=True)
    monkeypatch.setattr(Cfs, "quorate", lambda _: has_quorum)
    monkeypatch.setattr(witnesses, "missing", lambda _: ["10.0.0.2 does not answer"])
    with pytest.raises(HostFileError, match=f"{seconds} s"):
        trial._await_evidence(host, witnesses.Evidence(frozenset(), frozenset()), 300)
    assert sum(slept) == seconds
