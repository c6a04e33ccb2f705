"""What ``start --dry-run`` adds to the start check."""

from unittest.mock import MagicMock

import pytest

from quorate.cli.commands.qm import dry_run
from quorate.config.maintenance.drain import Drain, Phase
from quorate.guests.core.start_check import StartResult


@pytest.mark.parametrize(
    ("phase", "skiplock", "status"), [(Phase.DRAINED, 0, 1), (Phase.DRAINED, 1, 0), (Phase.RETURNING, 0, 0)]
)
def test_drained_node_is_a_blocker(monkeypatch, phase, skiplock, status):
    config = MagicMock(vmid=100, owner=lambda: "n1")
    config.read().current.values = {}
    monkeypatch.setattr(dry_run, "ConfigStore", lambda *_: config)
    monkeypatch.setattr(dry_run, "check_on", lambda *_: {100: StartResult()})
    monkeypatch.setattr("quorate.cfs.maintenance._read", lambda *_: Drain(phase=phase))
    assert dry_run._dry_run(MagicMock(node="n1"), "qemu", None, {"vmid": 100, "skiplock": skiplock}) == status
