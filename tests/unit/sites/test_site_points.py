"""Which recovery points a standby keeps, whatever the other site sends. The clock is virtual."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from quorate.base.clock import Clock
from quorate.cfs.guest_records.table import SITE_LINKS
from quorate.cfs.sites.rewinds import read_rewind, rewinding
from quorate.node.host import Host
from quorate.sites.description import Description, Disk
from quorate.sites.standby import points
from quorate.sites.standby.copy import Copy
from quorate.sites.standby.point_records import usable_points
from quorate.storage.driver import Feature
from quorate.storage.names import StorageError
from tests.support.guests.vm_api import api as api
from tests.support.site_records import LINK, SITE

GUEST = Description(kind="qemu", vmid=100, options={}, disks={"0": Disk("scsi0", 1 << 30, "disks", "")})


class Standby:
    def __init__(self, settings):
        self.now, self.snapshots, self.site = 1_800_000_000, set(), SITE
        self.host = Host(settings=settings, node="n1", clock=Clock(now=lambda: self.now))
        self.vmid, self.config = 100, SimpleNamespace(host=self.host)

    def features(self, _volid):
        return {Feature.SNAPSHOT}

    def snapshot(self, _volid, _action, name):
        self.snapshots.add(name)

    def delete_volume_snapshot(self, _volid, name):
        self.snapshots.remove(name)

    def run(self, state, *, after=10, rewind=""):
        """Begin a run while the disks have ``state``; return the states of the points."""
        self.now += after
        copy = Copy(state=state, time=self.now, description=GUEST, volumes={"0": "disks:vm-100-disk-0"})
        if rewind:
            points.take_before_rewind(self, self.site, LINK, copy, rewind)
        points.take_if_due(self, self.site, LINK, copy)
        found = usable_points(self.host.cfs, LINK)
        assert {point.snapshot for point in found} == self.snapshots
        return "".join(point.copy.state for point in found)


@pytest.fixture
def standby(api, monkeypatch):
    standby = Standby(api.settings)
    monkeypatch.setattr(points, "Storages", lambda _: standby)
    monkeypatch.setattr(points, "has_snapshot", lambda *_: True)
    monkeypatch.setattr(points, "free_duplicates", lambda *_: None)
    return standby


def test_rewind_keeps_one_point_for_two_weeks_whatever_the_retention(standby):
    standby.site = replace(SITE, keep="keep-last=1")
    assert standby.run("a") + standby.run("b") == "aa"
    assert standby.run("c", rewind="1") == "ac"
    assert standby.run("d", rewind="1") == "ac"
    assert standby.run("e", after=points.HOUR) == "ce"
    assert standby.run("f", after=points.REWIND_SECONDS) == "f"


def test_rewinds_push_out_only_each_other(standby):
    standby.site = replace(SITE, keep="keep-last=2")
    standby.run("a")
    standby.run("b", after=points.HOUR)
    assert [standby.run(state, rewind=state) for state in "cdefg"][-1] == "abefg"


def test_site_that_wants_no_points_gets_none(standby):
    standby.site = replace(SITE, keep="keep-last=0")
    assert standby.run("a", rewind="1") == ""


@pytest.mark.parametrize("has_replaced", [False, True])
def test_failed_restore_is_a_rewind_only_if_it_has_replaced_a_disk(standby, has_replaced):
    cfs, disks = standby.host.cfs, iter(["old", "new" if has_replaced else "old"])
    (link := cfs.root / SITE_LINKS.at(100)).parent.mkdir(parents=True)
    link.touch()
    with pytest.raises(StorageError), rewinding(cfs, 100, lambda: next(disks)):
        raise StorageError("no space left")
    assert bool(read_rewind(cfs, 100)) == has_replaced
