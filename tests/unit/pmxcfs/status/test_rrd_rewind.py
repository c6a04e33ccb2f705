"""RRD files after a clock that was ahead."""

from pathlib import Path

import pytest

from quorate.rrd import librrd
from quorate.rrd.librrd import LibrrdError
from quorate.rrd.rewind import last_update, rewind

START = 1795348800
SOURCES = ["DS:a:GAUGE:120:0:U", "DS:b:DERIVE:120:0:U"]
ARCHIVES = ["RRA:AVERAGE:0.5:1:60", "RRA:MAX:0.5:7:60"]


def make(path: Path, ends: list[int]) -> None:
    """A value every minute up to the first end, then one at each of the others."""
    librrd.create(str(path), 60, START, SOURCES + ARCHIVES)
    for time in [*range(START + 60, ends[0] + 1, 60), *ends[1:]]:
        librrd.update(str(path), f"{time}:{time % 977}:{time * 3}")


def rows(path: Path, function: str, end: int, step: int) -> dict[int, str]:
    found = librrd.fetch(str(path), function, START, end, step)
    assert found.step == step
    return {found.start + (index + 1) * step: repr(row) for index, row in enumerate(found.rows)}


@pytest.mark.parametrize("ahead", [300, 2400, 86400, 4 * 365 * 86400])
def test_the_file_goes_on_where_it_was_before_the_jump(tmp_path: Path, ahead: int) -> None:
    now = START + 40 * 60 + 17
    jumped, steady = tmp_path / "jumped", tmp_path / "steady"
    make(jumped, [now, now + ahead, now + ahead + 60])
    make(steady, [now])
    with pytest.raises(LibrrdError, match="illegal attempt"):
        librrd.update(str(jumped), f"{now + 60}:1:1")
    assert last_update(jumped) == now + ahead + 60
    rewind(jumped, now)
    assert last_update(jumped) == now
    for path in (jumped, steady):
        for minute in range(1, 20):
            librrd.update(str(path), f"{now + minute * 60}:5:{minute * 60}")
    for function, step in (("AVERAGE", 60), ("MAX", 420)):
        shown, right = (rows(path, function, now + 1200, step) for path in (jumped, steady))
        lost = now + ahead + 60 - 60 * step  # by the jump
        differing = [time for time, row in right.items() if shown[time] != row and time > lost]
        assert all(now - step < time <= now + 2 * step for time in differing), differing
        assert "[5.0, 1.0]" in list(shown.values())[-4:]


def test_what_is_not_ahead_stays_as_it_is(tmp_path: Path) -> None:
    path = tmp_path / "file"
    make(path, [START + 600])
    before = path.read_bytes()
    rewind(path, START + 601)
    assert path.read_bytes() == before


@pytest.mark.parametrize("content", [b"", b"RRD\0" + b"0003\0" + bytes(200), b"no" * 200])
def test_other_files_are_refused(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "file"
    path.write_bytes(content)
    with pytest.raises(ValueError, match="RRD file"):
        rewind(path, START)
    assert path.read_bytes() == content
