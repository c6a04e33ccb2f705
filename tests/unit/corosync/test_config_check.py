"""What is asked of `corosync -t`, without a Corosync."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path

import pytest

from quorate.base.process.commands import Result
from quorate.corosync.config_check import refusal

TEXT = b"totem {\n  config_version: 2\n}\nquorum {\n  provider: corosync_votequorum\n}\n"


def test_a_full_disk_does_not_keep_it_from_looking(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The thread that brings corosync.conf to the host would end with the error, for good."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "takes nothing"))
    seen: list[bytes] = []

    def run(argv: Sequence[str], **_options: object) -> Result:
        seen.append(Path(argv[-1]).read_bytes())
        return Result(0)

    assert refusal(TEXT, run) is None
    assert seen[0].startswith(TEXT)
