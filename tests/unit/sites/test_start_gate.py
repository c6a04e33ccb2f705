"""`require_ownership`: only a cleared owner starts its guest. The clock is virtual."""

from __future__ import annotations

import time
from dataclasses import replace

import pytest

from quorate.base.clock import Clock
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.cfs.guest_records.table import SITE_LINKS
from quorate.cfs.sites import clearance
from quorate.config.sites.ownership import Ownership, Role
from quorate.config.sites.records import Link, dump_record
from quorate.guests.core.errors import GuestError
from quorate.guests.core.sites.start_gate import (
    CLEARANCE_SECONDS,
    SHORTEST_WAIT,
    awaited_site,
    require_ownership,
)
from quorate.node.host import CollectedWarnings, Host

OWNED = Ownership(role=Role.OWNER, epoch="a" * 32, is_disclosed=True)
LINK = Link(id="1" * 32, site="2" * 32, ownership=OWNED, phase="active")


class Node:
    def __init__(self, root):
        self.waited, self.meanwhile, self._began = 0.0, lambda: None, time.time()
        clock = Clock(lambda: self._began + self.waited, lambda: self.waited, self._sleep)
        self.host = Host(settings=Settings(root=root), node="n1", out=CollectedWarnings(), clock=clock)
        self.path = self.host.cfs.root / SITE_LINKS.at(100)
        self.path.parent.mkdir(parents=True)

    def store(self, link):
        self.path.write_bytes(dump_record(link))

    def clear(self, link):
        clearance.add_mark(self.host.settings, clearance.mark_of(link))

    def start(self):
        require_ownership(self.host, 100)

    def _sleep(self, seconds):
        self.waited += seconds
        self.meanwhile()


@pytest.fixture
def node(tmp_path, monkeypatch):
    def read(cfs, path):
        return (cfs.root / path).read_bytes() if cfs.exists(path) else None

    monkeypatch.setattr(Cfs, "read_fresh", read)
    monkeypatch.setattr(clearance, "first_wait", lambda _: node._began)
    return (node := Node(tmp_path))


def test_guest_that_no_other_site_can_have_starts_at_once(node):
    node.start()
    node.store(replace(LINK, ownership=replace(OWNED, is_disclosed=False)))
    node.start()
    assert (node.waited, node.host.out.texts) == (0, [])


@pytest.mark.parametrize(
    ("change", "phase", "text"),
    [
        *(({"role": role}, "active", "belongs to") for role in (Role.STANDBY, Role.ARRIVING, Role.DEPOSED)),
        ({"role": Role.RELEASED, "grant": "b" * 32}, "active", "is moving"),
        ({"request": 1}, "active", "is moving"),
        ({}, "parked", "is moving"),
    ],
)
def test_only_an_active_owner_starts_even_with_clearance_and_no_wait(node, change, phase, text):
    node.store(link := replace(LINK, ownership=replace(OWNED, **change), phase=phase, wait=0))
    node.clear(link)
    with pytest.raises(GuestError, match=text):
        node.start()


def test_start_without_clearance_is_refused_and_remembered_until_it_is_cleared(node):
    node.store(LINK)
    node.clear(replace(LINK, ownership=replace(OWNED, epoch="b" * 32)))
    for total in (CLEARANCE_SECONDS, CLEARANCE_SECONDS + SHORTEST_WAIT):  # many guests wait long only once
        with pytest.raises(GuestError, match="takeover 100 --force"):
            node.start()
        assert node.waited == pytest.approx(total, abs=0.5)
    assert (marker := clearance.waiting_marker(node.host.settings, 100)).exists()
    node.meanwhile = lambda: node.clear(LINK)
    node.start()
    assert not marker.exists()


@pytest.mark.parametrize("wait", [-1, 10])
def test_guest_that_is_deposed_while_it_waits_does_not_start(node, wait):
    node.store(replace(LINK, wait=wait))
    node.meanwhile = lambda: node.store(replace(LINK, wait=wait, ownership=Ownership(role=Role.DEPOSED)))
    with pytest.raises(GuestError, match="belongs to"):
        node.start()


@pytest.mark.parametrize("wait", [0, 10])
def test_site_wait_starts_the_guest_with_a_warning(node, wait):
    node.store(replace(LINK, wait=wait))
    node.start()
    assert node.waited == pytest.approx(wait, abs=0.5)
    assert "runs twice" in node.host.out.texts[0]


def test_damaged_link_refuses_the_start(node):
    node.path.write_text("{")
    with pytest.raises(GuestError, match="unknown which site owns"):
        node.start()


@pytest.mark.parametrize("wait", [-1, 100])
def test_ha_waits_exactly_as_long_as_a_start_would_be_refused(node, wait):
    assert awaited_site(node.host, 100) is None
    node.store(link := replace(LINK, wait=wait))
    assert "waiting for the other site" in awaited_site(node.host, 100)
    node.waited = 100
    assert (awaited_site(node.host, 100) is None) == (wait > 0)
    node.clear(link)
    assert awaited_site(node.host, 100) is None
