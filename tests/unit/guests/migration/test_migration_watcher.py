"""Who puts both nodes in order when a migration ends otherwise than it should."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path

import pytest

from quorate.base.settings import Settings
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.vm import task
from quorate.node.host import Host


@pytest.mark.parametrize(("error", "settled"), [(None, False), (MigrationError, False), (ValueError, True)])
def test_an_error_that_nobody_expected_leaves_no_locked_guest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: type[Exception] | None, settled: bool
) -> None:
    """The migration itself settles what it knows."""
    mark = tmp_path / "settled"
    monkeypatch.setattr(task, "settle_record", lambda *_: mark.touch())
    with (
        pytest.raises(error) if error is not None else nullcontext(),
        task._watched(Host(settings=Settings(tmp_path), node="n1"), 100, print),
    ):
        if error is not None:
            raise error
    assert mark.exists() == settled
