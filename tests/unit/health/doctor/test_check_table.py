"""The doctor runs the table of checks that health runs, and so can report every code."""

import os
import time
from dataclasses import replace
from types import CodeType, FunctionType, ModuleType

import pytest

from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.cfs.packed import pack
from quorate.health.checks.daemons import check_health_daemon
from quorate.health.checks.examination import examine
from quorate.health.checks.storages import measure_storages
from quorate.health.checks.table import CHECKS, Check
from quorate.health.doctor import storages
from quorate.health.doctor.problems import Kind
from quorate.health.doctor.trouble import Trouble
from quorate.node.host import Host
from quorate.node.usage import Space


@pytest.fixture
def host(tmp_path):
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/mounts").write_text("")
    return Host(settings=Settings(root=tmp_path), node="n1", run=lambda *_, **__: Result(127))


def names_in(code):
    yield from code.co_names
    for each in code.co_consts:
        yield from (
            names_in(each) if isinstance(each, CodeType) else each if isinstance(each, tuple) else [each]
        )


def reachable_codes(functions):
    """Follow the names that these functions use, through the packages that make findings."""
    codes, seen, pending = set(), set(), [*functions]
    while pending:
        value = pending.pop()
        if isinstance(value, Kind):
            codes.add(value.name)
        elif isinstance(value, tuple | dict) and id(value) not in seen:
            seen.add(id(value))
            pending += value.values() if isinstance(value, dict) else value
        elif isinstance(value, FunctionType | type) and value is not Kind and value not in seen:
            seen.add(value)
            if not str(value.__module__).startswith("quorate.health."):
                continue
            if isinstance(value, type):
                pending += vars(value).values()
            else:
                codes |= (names := {*names_in(value.__code__)})
                for each in map(value.__globals__.get, names):
                    pending += map(vars(each).get, names) if isinstance(each, ModuleType) else [each]
    return codes & Kind.__members__.keys()


def test_doctor_can_report_every_code():
    """Except that health does not cover a node of Proxmox VE: the doctor checks it like any other member."""
    codes = reachable_codes(check.thorough or check.run for check in CHECKS)
    assert Kind.__members__.keys() - codes == {"NODE_UNMONITORED"}
    assert "BACKUP_FAILED" not in reachable_codes(check.run for check in CHECKS if not check.is_deep)


def test_without_pmxcfs_the_doctor_still_checks_the_hardware(host):
    (pool := host.settings.at(storages.ZFS_STATISTICS) / "tank").mkdir(parents=True)
    (pool / "state").write_text("SUSPENDED\n")
    found, unchecked = examine(host, 60)
    assert {each.kind for each in found} >= {Kind.FILE_SYSTEM_DOWN, Kind.ZFS_POOL_DEGRADED}
    assert unchecked == []


def test_doctor_finds_a_full_storage_without_pvestatd(host, monkeypatch):
    measure = storages.measure
    monkeypatch.setattr(Cfs, "read", lambda *_: b"")
    monkeypatch.setattr(
        storages, "measure", lambda *args: [replace(each, space=Space(100, 96)) for each in measure(*args)]
    )
    assert [(each.kind, each.subject) for each in measure_storages(host)] == [
        (Kind.STORAGE_FULL, "storage/n1/local")
    ]


@pytest.mark.parametrize(
    ("uptime", "age", "is_silent"), [(900, 10, False), (900, 200, True), (900, None, True), (10, 200, False)]
)
def test_health_daemon_is_silent_once_it_has_had_time_to_report(host, monkeypatch, uptime, age, is_silent):
    (units := host.settings.at("/run/systemd/units")).mkdir(parents=True)
    (link := units / "invocation:pve-cluster.service").symlink_to("id")
    os.utime(link, (0, time.time() - uptime), follow_symlinks=False)
    monkeypatch.setattr(Cfs, "status_get", lambda *_: age and pack({"time": time.time() - age}))
    assert [each.kind for each in check_health_daemon(host)] == [Kind.NODE_SILENT] * is_silent


def test_guests_under_a_nodes_old_name_are_not_offered_for_deletion(host, monkeypatch):
    found = [Trouble(kind, "db", (), "node/db") for kind in (Kind.GUESTS_STRANDED, Kind.UNFINISHED_RENAME)]
    monkeypatch.setattr("quorate.health.checks.examination.CHECKS", [Check("nodes", lambda _: found)])
    assert examine(host)[0] == found[1:]
    del found[1]
    assert examine(host)[0] == found
