"""Regular files stand in for devices: only their names and open descriptors matter here."""

import pytest

from quorate.storage.device_users import is_in_use


@pytest.mark.parametrize(("opened", "expected"), [("rbd1", True), ("rbd1p2", True), ("rbd10", False)])
def test_open_device_or_partition_counts_as_use(tmp_path, opened, expected):
    (tmp_path / "rbd1").touch()
    (tmp_path / "link").symlink_to("rbd1")
    with (tmp_path / opened).open("w"):
        assert is_in_use(tmp_path / "link") is expected
    assert not is_in_use(tmp_path / "link")


def test_device_that_cannot_be_opened_is_not_reported_as_free(tmp_path):
    with pytest.raises(FileNotFoundError):
        is_in_use(tmp_path / "rbd1")
