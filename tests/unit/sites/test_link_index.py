"""A session finds its guests by hints, and never believes a wrong one."""

from dataclasses import replace

import pytest

from quorate.cfs.sites import store
from quorate.sites.service.link_index import find_links
from tests.support.guests.vm_api import api as api
from tests.support.site_records import RECEIVED, SITE
from tests.unit.api.cluster.replacing_client import client as client


@pytest.fixture
def cfs(client):
    for vmid in (100, 101, 102):
        client.host.cfs.write(f"nodes/n1/qemu-server/{vmid}.conf", b"lock: standby\n")
        store.write_link(client.host.cfs, vmid, replace(RECEIVED, id=f"link{vmid}"))
    return client.host.cfs


def find(cfs, link, hints):
    links, is_complete = find_links(cfs, SITE, [link], hints)
    return [vmid for vmid, _ in links.values()], is_complete


@pytest.mark.parametrize("hints", [{}, {"link101": 100}, {"link101": 999}])
def test_wrong_hint_is_corrected_and_then_spares_the_other_records(cfs, hints, monkeypatch):
    assert find(cfs, "link101", hints) == ([101], True)
    read, read_link = [], store.read_link
    monkeypatch.setattr(store, "read_link", lambda cfs, vmid: read.append(vmid) or read_link(cfs, vmid))
    assert (find(cfs, "link101", hints), read) == (([101], True), [101])


def test_link_of_another_site_or_of_a_destroyed_guest_is_not_found(cfs):
    store.write_link(cfs, 100, replace(RECEIVED, id="link100", site="c" * 32))
    cfs.remove("nodes/n1/qemu-server/101.conf")
    assert find(cfs, "link100", {"link100": 100}) == find(cfs, "link101", {"link101": 101}) == ([], True)


def test_absence_is_uncertain_beside_a_damaged_record(cfs):
    cfs.write("sites/guests/102.json", b"{")
    assert find(cfs, "link102", {"link102": 102}) == ([], False)
