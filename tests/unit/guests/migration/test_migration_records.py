"""What a node writes down of a migration: whole after a crash, and quick where the guest waits."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.base.settings import Settings
from quorate.guests.migration.incoming import Stage
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.records import Arriving, Outgoing, recorded


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    return Settings(root=tmp_path)


def test_a_stage_is_written_in_the_old_ones_place(settings: Settings) -> None:
    record = Arriving(vmid=106, source="n1", running=True, before=["local:106/vm-106-disk-0.raw"])
    record.update(settings, durable=True)  # there is none yet
    file = Arriving.path(settings, 106)
    number = file.stat().st_ino
    for stage in (Stage.RECEIVING, Stage.HELD, Stage.OWNED):
        record.stage = stage
        record.update(settings, durable=stage is Stage.OWNED)
        assert Arriving.load(settings, 106) == record
    assert file.stat().st_ino == number


def test_another_length_is_another_file(settings: Settings) -> None:
    record = Outgoing(vmid=106, target="n2", address="10.0.0.2", running=True)
    record.save(settings)
    with Outgoing.path(settings, 106).open("rb") as old:
        record.renamed = {"local:106/a.raw": "local:106/b.raw"}
        record.update(settings, durable=True)
        assert b"b.raw" not in old.read()
    assert Outgoing.load(settings, 106) == record
    assert (recorded(Outgoing, settings), recorded(Arriving, settings)) == ([106], [])


def test_nobody_acts_on_a_record_that_cannot_be_read(settings: Settings) -> None:
    assert Outgoing.load(settings, 106) is None
    path = Outgoing.path(settings, 106)
    path.parent.mkdir(parents=True)
    path.write_text("")
    with pytest.raises(MigrationError, match=r"unable to read the record of a migration, '.*106\.outgoing'"):
        Outgoing.load(settings, 106)
