"""Two storages on one pool, or two containers, mount the same dataset at once. ZFS tells one it is busy."""

from contextlib import nullcontext

import pytest

from quorate.storage.backends.zfs import datasets, devices, pool
from quorate.storage.names import StorageError
from quorate.storage.tools import ToolError

BUSY = "cannot mount 'tank': mountpoint or dataset is busy"


@pytest.mark.parametrize("has_other_won", [True, False])
@pytest.mark.parametrize(
    "activate",
    [
        lambda: pool.mount_pool("tank", "x"),
        lambda: devices.mount_parents(None, "tank/subvol-100-disk-0", "x"),
    ],
    ids=["pool", "parents"],
)
def test_busy_dataset_is_an_error_unless_it_is_mounted_afterwards(monkeypatch, activate, has_other_won):
    mounted = {}

    def mount(*_):
        if has_other_won:
            mounted["/tank"] = "tank"
        raise ToolError(BUSY, 1, BUSY)

    monkeypatch.setattr(pool, "run_tool", mount)
    monkeypatch.setattr(
        pool, "file_systems", lambda *_: [pool.FileSystem("tank", "/tank", not mounted, False)]
    )
    monkeypatch.setattr(datasets, "change", mount)
    monkeypatch.setattr(datasets, "properties", lambda *_: {"canmount": "on", "mountpoint": "/tank"})
    monkeypatch.setattr(devices, "mounts", lambda _: mounted)
    with nullcontext() if has_other_won else pytest.raises(StorageError, match=BUSY):
        activate()
    assert bool(mounted) == has_other_won
