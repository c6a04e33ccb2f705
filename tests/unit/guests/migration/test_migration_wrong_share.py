"""A guest does not leave a node that has another share mounted: the target would open other data."""

from types import SimpleNamespace

import pytest

from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.config.guest import GuestFile
from quorate.config.storage import parse_storages
from quorate.guests.core.guest import MigrationOptions
from quorate.guests.migration.cold.container import ColdContainer
from quorate.guests.migration.cold.vm import ColdVm
from quorate.guests.migration.container import plan as container_plan, task as container_task
from quorate.guests.migration.disks import Disk, Plan
from quorate.guests.migration.preflight import plan_volumes
from quorate.guests.migration.protocol import MigrationError
from quorate.node.host import Host
from quorate.storage.backends.files import shares

CONFIG = "nfs: nas\n\tpath /nas\n\tserver new\n\texport /vms\n\tcontent images,rootdir\n\n"
CONFIG += "iscsidirect: other\n\ttarget t\n"
VOLUME = "nas:100/vm-100-disk-0.raw"


@pytest.fixture
def host(tmp_path, monkeypatch):
    monkeypatch.setattr(shares, "trial_mount", lambda *_: None)
    for path, text in {"etc/pve/storage.cfg": CONFIG, "proc/mounts": "old:/vms /nas nfs4 rw 0 0\n"}.items():
        (tmp_path / path).parent.mkdir(parents=True)
        (tmp_path / path).write_text(text)
    return Host(settings=Settings(tmp_path), node="n1")


def test_vm_is_refused_until_the_wrong_share_is_unmounted(host):
    disks = [Disk(file=file, keys=["scsi0"], shared=True) for file in (VOLUME, "other:lun0", "/dev/sdz")]
    situation = SimpleNamespace(storages=parse_storages(CONFIG), disks=disks, running=False)
    plan = Plan(mirrored=(), copied=(), refused=())
    with pytest.raises(MigrationError, match="umount /nas"):
        plan_volumes(host, situation, plan, "n2", {})
    host.settings.at("/proc/mounts").write_text("")
    plan_volumes(host, situation, plan, "n2", {})


def test_container_is_refused(host):
    (blocker,) = container_task._storage_blockers(host, container_plan.Plan(shared=[VOLUME]))
    assert "umount /nas" in blocker


def test_cold_migration_is_refused(host, monkeypatch):
    monkeypatch.setattr(Cfs, "read_fresh", lambda cfs, path: cfs.read(path) if "100" in path else None)
    file, options = GuestFile(f"rootfs: {VOLUME}\n", 100), MigrationOptions(target="n2", force=True)
    assert "umount /nas" in str(ColdContainer(host, 100).volumes(file, options)[1])
    config = host.settings.mountpoint / "nodes/n1/qemu-server/100.conf"
    config.parent.mkdir(parents=True)
    (host.settings.mountpoint / "local").symlink_to("nodes/n1")  # quorum
    config.write_text(f"scsi0: {VOLUME}\n")
    assert "umount /nas" in str(ColdVm(host, 100).volumes(GuestFile(config.read_text(), 100), options)[1])
