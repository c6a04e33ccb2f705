"""Without quorum the status daemon has a newer corosync.conf looked for, now and then."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.statd.lost_quorum import UNIT, LostQuorum


def test_it_looks_soon_and_then_now_and_then_and_only_in_a_cluster(tmp_path: Path) -> None:
    settings = Settings(root=tmp_path)
    called: list[Sequence[str]] = []

    def run(argv: Sequence[str], **_: Any) -> Result:
        called.append(argv)
        return Result(0)

    lost = LostQuorum(settings, run)

    def rounds(number: int) -> int:
        called.clear()
        for _ in range(number):
            lost.check()
        return len(called)

    assert rounds(4) == 0  # a node by itself
    settings.corosync_dir.mkdir(parents=True)
    settings.corosync_conf.write_text("totem {}")
    assert rounds(1) == 0
    assert rounds(1) == 1
    assert rounds(5) == 0
    assert rounds(12) == 2
    assert called[-1] == ["systemctl", "start", "--no-block", UNIT]
    settings.mountpoint.mkdir()
    (settings.mountpoint / "local").mkdir(mode=0o755)  # stands for the link, whose mode cannot be set here
    assert rounds(4) == 0
