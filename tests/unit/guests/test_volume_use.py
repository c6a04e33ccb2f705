"""On shares whose locks stay on each node, the guests' configs show whether another node may use a disk."""

import json

import pytest

from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.guests.core.volumes.in_use import may_be_in_use
from quorate.node.host import Host

VOLUME = "share:106/vm-106-disk-0.raw"
CIFS = "cifs: share\n\tpath /share\n\tserver nas\n\tshare vms\n"
NFS = "nfs: share\n\tpath /share\n\tserver nas\n\texport /vms\n"


@pytest.mark.parametrize(
    ("storage", "node", "expected"),
    [
        (CIFS, "n2", True),
        (CIFS, "n1", False),
        (f"{NFS}\toptions vers=3,nolock\n", "n2", True),
        (NFS, "n2", False),
    ],
)
def test_unlocked_disk_counts_as_used_only_if_its_lock_could_be_invisible(
    tmp_path, monkeypatch, storage, node, expected
):
    monkeypatch.setattr(Cfs, "guests_fresh", Cfs.guests)
    settings = Settings(root=tmp_path)
    guests = {"200": {"node": node, "type": "qemu", "version": 1}}
    mount = "//nas/vms /share cifs" if storage.startswith("cifs") else "nas:/vms /share nfs4"
    for path, text in {
        settings.at("/proc/mounts"): f"{mount} rw 0 0\n",
        settings.at("/share/images/106/vm-106-disk-0.raw"): "",
        settings.mountpoint / "storage.cfg": storage,
        settings.mountpoint / ".vmlist": json.dumps({"version": 1, "ids": guests}),
        settings.mountpoint / f"nodes/{node}/qemu-server/200.conf": f"scsi0: {VOLUME}\n",
    }.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    assert may_be_in_use(Host(settings=settings, node="n1"), VOLUME) is expected
