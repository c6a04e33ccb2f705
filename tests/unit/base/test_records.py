"""The policies of `Record` for missing, corrupt and unreadable files."""

import pytest

from quorate.base.errors import ClusterError
from quorate.base.records import Record


def parse(values):
    return int(values["count"])


@pytest.fixture
def record(tmp_path):
    return Record(tmp_path / "state/file", ClusterError, version=1)


def test_record_is_private_and_can_be_removed(record):
    record.write({"count": 3})
    assert record.path.read_text() == '{"version": 1, "count": 3}'
    assert [path.stat().st_mode & 0o777 for path in (record.path, record.path.parent)] == [0o600, 0o700]
    assert record.read(parse) == 3
    record.write(None)
    assert record.read(parse, if_corrupt=0) is None


@pytest.mark.parametrize(
    "content", [b"", b"\xff", b"[]", b"7", b'{"version": 1}', b'{"version": 2, "count": 3}']
)
def test_corrupt_file_follows_the_readers_policy(record, content):
    record.write({})
    record.path.write_bytes(content)
    assert record.read(parse, if_corrupt=0) == 0
    assert record.read_if_valid(parse) is None
    with pytest.raises(ClusterError, match=r"unable to read '.*state/file' .*: delete it"):
        record.read(parse, advice="delete it")


def test_io_error_is_not_taken_for_corruption(record):
    record.path.mkdir(parents=True)
    with pytest.raises(ClusterError, match="Is a directory"):
        record.read(parse, if_corrupt=0)
    with pytest.raises(ClusterError, match="unable to write"):
        record.write({})
