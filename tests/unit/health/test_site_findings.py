"""The findings about other sites, and the answer to "if this site is lost"."""

import time
from dataclasses import replace
from typing import get_args, get_type_hints
from unittest.mock import Mock

import pytest

from quorate.cfs.sites import store
from quorate.config.sites.ownership import Ownership, Role
from quorate.health.checks import daemons, sites
from quorate.health.checks.sites import check_sites
from quorate.health.monitor import monitor
from quorate.health.monitor.reports import read_reports
from quorate.health.protection.answers import NO_SITE, describe
from quorate.health.protection.site_loss import site_answers
from quorate.sites.overview import Problem
from tests.support.guests.vm_api import api as api
from tests.support.site_records import RECEIVED, SENT, SITE, pair, publish
from tests.unit.api.cluster.replacing_client import client as client

DISCLOSED = replace(SENT, ownership=Ownership(role=Role.OWNER, is_disclosed=True))
ARRIVING = replace(RECEIVED, ownership=Ownership(role=Role.ARRIVING))


@pytest.fixture
def host(client):
    return client.host


def codes(host):
    return [each.kind.name.removeprefix("SITE_") for each in check_sites(host)]


@pytest.mark.parametrize(
    ("link", "status", "expected"),
    [
        (SENT, {}, []),
        (RECEIVED, {}, []),
        (ARRIVING, {}, []),
        (replace(ARRIVING, problem="it does not stop"), {}, ["MOVE_STUCK"]),
        (SENT, {"error": "timeout"}, ["SILENT"]),
        (RECEIVED, {"error": "timeout"}, ["SILENT"]),
        (DISCLOSED, {"error": "timeout"}, ["SILENT", "START_WAITS"]),
        (SENT, {"peer": {"is_conflict": True}}, ["CONFLICT"]),
        (SENT, {"peer": {"is_offline": True}}, ["NODE_SILENT"]),
        (SENT, {"age": 600}, ["STANDBY_LATE"]),
        (RECEIVED, {"age": 600}, ["STANDBY_LATE"]),
        (SENT, {"sent": {"state": ""}}, ["COPY_PENDING"]),
        (SENT, {"sent": {"error": "no space"}}, ["RUN_FAILED"]),
        (SENT, {"sent": {"repaired": 2**32}}, ["STANDBY_REPAIRED"]),
        (SENT, {"peer": {"rewound": 1}}, ["NEWER_POINT"]),
        (SENT, {"peer": {"blockers": ["no bridge"]}}, ["STANDBY_UNUSABLE"]),
        (SENT, {"peer": {"problem": "a volume is missing"}}, ["STANDBY_UNUSABLE"]),
        (SENT, {"peer": {"dropped": ["net0"]}}, ["NICS_DISCONNECTED"]),
        (RECEIVED, {"peer": {"is_sending": False}}, ["NOT_SENT"]),
    ],
)
def test_each_problem_has_its_finding(host, monkeypatch, link, status, expected):
    pair(host, link)
    publish(monkeypatch, **status)
    assert codes(host) == expected


def test_every_code_of_a_problem_has_a_kind():
    assert all(sites._kind_of(Problem(code, True, "")) for code in get_args(get_type_hints(Problem)["code"]))


def test_only_the_guests_node_reports_it(host, monkeypatch):
    pair(host, SENT)
    publish(monkeypatch, age=600)
    assert codes(replace(host, node="n2")) == []


def test_unused_invitation_is_no_finding(host):
    assert codes(host) == []
    store.write_site(host.cfs, SITE.name, replace(SITE, id=""))
    assert codes(host) == []


def test_link_has_time_to_come_up_after_the_boot(host, monkeypatch):
    pair(host, SENT)
    assert codes(host) == ["SILENT", "NODE_SILENT"]
    monkeypatch.setattr(sites, "start_time", lambda *_: host.clock.now() - 5)
    assert codes(host) == []


def test_damaged_link_is_a_finding_and_an_unknown_answer(host, monkeypatch):
    pair(host, SENT)
    publish(monkeypatch)
    host.cfs.write("sites/guests/100.json", b"{")
    assert codes(host) == ["RECORD_DAMAGED"]
    assert site_answers(host, [100])[100].state == "unknown"


def test_daemon_is_needed_only_with_a_site(host):
    assert daemons.check_needed_daemons(host) == []
    pair(host)
    (found,) = daemons.check_needed_daemons(host)
    assert "pve-sites" in found.evidence


@pytest.mark.parametrize(
    ("link", "status", "state", "text"),
    [
        (SENT, {}, "ok", "no recovery point; never rehearsed"),
        (SENT, {"peer": {"oldest_point": int(time.time()) - 216_000}}, "ok", "reach back 2"),
        (SENT, {"peer": {"dropped": ["net0"]}}, "warning", "without net0"),
        (SENT, {"peer": {"blockers": ["no memory"]}}, "error", "would not start: no memory"),
        (SENT, {"age": 600}, "error", "behind"),
        (SENT, None, "unknown", "does not run pve-sites"),
        (replace(SENT, is_sending=False), {}, "none", "not sent"),
        (RECEIVED, {}, "none", "only a standby"),
    ],
)
def test_answer_for_the_loss_of_the_site(host, monkeypatch, link, status, state, text):
    pair(host, link)
    if status is not None:
        publish(monkeypatch, **status)
    answer = site_answers(host, [100])[100].to_api()
    assert answer["state"] == state
    assert text in describe("guest 100", answer, answer, answer).partition("If this site is lost: ")[2]


@pytest.mark.parametrize(("link", "age", "states"), [(SENT, 600, {100: "error"}), (RECEIVED, 600, {})])
def test_nodes_report_has_the_answers_of_the_guests_that_it_sends(host, monkeypatch, link, age, states):
    pair(host, link)
    publish(monkeypatch, age=age)
    values = {}
    monkeypatch.setattr(monitor.Monitor, "_publish", lambda _, published: values.update(published))
    monkeypatch.setattr(monitor, "Notifier", Mock())
    snapshot = Mock(online={}, proxmox=set(), state=Mock(guests=host.cfs.guests()))
    monkeypatch.setattr(monitor, "Snapshot", lambda _: snapshot)
    monkeypatch.setattr(monitor, "assess", lambda *_: {})
    monkeypatch.setattr(monitor, "Arrivals", lambda _: Mock(step=lambda *_, **__: set()))
    monkeypatch.setattr(monitor, "Runner", lambda *_: Mock(troubles=list))
    daemon = monitor.Monitor(host)
    daemon._assess(host)
    daemon._round(0)
    assert read_reports(Mock(status_get=lambda key, _: values.get(key)), ["n1"])["n1"].site_states == states


def test_cluster_without_a_site_gets_no_third_line(host):
    assert site_answers(host, [100]) == {100: NO_SITE}
    assert len(describe("guest 100", *[NO_SITE.to_api()] * 3).splitlines()) == 3
