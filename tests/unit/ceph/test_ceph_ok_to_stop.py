"""How ``pvecm ok-to-stop`` combines Ceph's answer with the quorum's."""

import threading

import pytest

from quorate.base.settings import Settings
from quorate.cli.commands.pvecm.status import ok_to_stop
from quorate.cli.framework.commandtree import CommandFailed


@pytest.fixture
def check(monkeypatch, tmp_path):
    monkeypatch.setattr("quorate.ha.stop_impact.describe_stop", lambda *_: [])

    def run(ceph, quorum_cost=None):
        monkeypatch.setattr("quorate.cluster.expected.cost_of_absence", lambda *_: quorum_cost)
        monkeypatch.setattr("quorate.ceph.health.stop_objections", lambda *_: ceph())
        return ok_to_stop(Settings(root=tmp_path), {"nodes": ["n2"]})

    return run


@pytest.mark.parametrize(
    ("objections", "status", "last_line"),
    [
        (None, 0, "stopping 'n2' does not cost the cluster its quorum"),
        ([], 0, "Ceph stays available without 'n2'"),
        (["Ceph needs osd.1: unsafe"], 1, "Ceph needs osd.1: unsafe"),
    ],
)
def test_exit_status_follows_ceph(check, capsys, objections, status, last_line):
    assert check(lambda: objections) == status
    assert capsys.readouterr().out.splitlines()[-1] == last_line


def test_hanging_ceph_is_reported_as_unknown_unless_quorum_is_lost(check, monkeypatch):
    monkeypatch.setattr("quorate.ceph.connection.READ_TIMEOUT", 0.01)
    released = threading.Event()
    try:
        with pytest.raises(CommandFailed, match="unable to check whether Ceph stays available") as raised:
            check(released.wait)
        assert raised.value.status == 255
        assert check(released.wait, "it costs the quorum") == 1
    finally:
        released.set()
