"""Each key names its own disk after a migration and after its rollback, however old and new names overlap."""

from __future__ import annotations

from itertools import permutations
from types import SimpleNamespace

import pytest

from quorate.config.guest import GuestFile
from quorate.guests.migration.disks import disks_of, plan
from quorate.guests.migration.records import Outgoing
from quorate.guests.migration.vm import source
from quorate.guests.migration.vm.source import Here, Journey, Way
from quorate.guests.qemu.config.drives import volumes
from quorate.node.host import Host
from tests.support.guests.vm_api import api as api, text_of

NAMES = [f"data:100/vm-100-disk-{number}.raw" for number in range(4)]
OLD = {"efidisk0": "local:100/vm-100-disk-0.raw", "unused0": NAMES[1], "virtio0": NAMES[0]}
CONFIG = "".join(f"{key}: {volume}\n" for key, volume in OLD.items())


@pytest.fixture
def prepare(api, monkeypatch):
    """Run a migration up to the transfer of memory; the target gives the disks these names."""
    host = Host(settings=api.settings, node="n1")
    monkeypatch.setattr(source, "Storages", lambda _: SimpleNamespace(info=lambda _: None))
    monkeypatch.setattr(source, "mirror", lambda *_, **__: None)

    def run(new):
        (api.settings.mountpoint / "nodes/n1/qemu-server/100.conf").write_text(CONFIG)
        by_volume = {OLD[key]: name for key, name in new.items()}
        monkeypatch.setattr(source, "copy_disk", lambda _, volume, *__, **___: by_volume[volume])
        way = Way(plan=plan(disks_of(GuestFile(CONFIG), {}), 100, running=True, with_local_disks=True))
        journey = Journey(host, Outgoing(vmid=100, target="n2", address="", running=True), way, print)
        journey.started = {"drives": {"virtio0": new["virtio0"]}}
        here = Here(journey)
        here.lock()
        here.copy_disks()
        here.mirror_disks()
        return host

    return run


def named(api):
    return dict(volumes(GuestFile(text_of(api)).current.values))


def roll_back(host):
    """As another process would, from the record alone."""
    Here(Journey(host, Outgoing.load(host.settings, 100), Way(), print)).unlock()


def test_every_assignment_of_names_is_applied_once_and_undone(api, prepare):
    for names in permutations(NAMES, len(OLD)):
        new = dict(zip(OLD, names, strict=True))
        host = prepare(new)
        assert named(api) == new
        roll_back(host)
        assert text_of(api) == CONFIG


def test_failed_mirror_leaves_the_attached_disk_whose_name_a_copy_took(api, prepare, monkeypatch):
    def full(*_, **__):
        raise source.MigrationError("No space left on device")

    monkeypatch.setattr(source, "mirror", full)
    with pytest.raises(source.MigrationError):
        prepare({"efidisk0": NAMES[0], "unused0": NAMES[2], "virtio0": NAMES[3]})
    roll_back(Host(settings=api.settings, node="n1"))
    assert text_of(api) == CONFIG


def test_record_of_version_0_1_is_rolled_back(api, prepare):
    host = prepare({"efidisk0": NAMES[2], "unused0": NAMES[1], "virtio0": NAMES[3]})
    Outgoing.path(host.settings, 100).write_text(
        '{"vmid": 100, "target": "n2", "address": "", "running": true, "was_paused": false, "renamed":'
        f' {{"{OLD["efidisk0"]}": "{NAMES[2]}", "{NAMES[0]}": "{NAMES[3]}"}}, "local": [],'
        ' "may_have_moved": false}'
    )
    roll_back(host)
    assert text_of(api) == CONFIG
