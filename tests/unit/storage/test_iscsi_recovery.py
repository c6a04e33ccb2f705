"""open-iscsi's stale lock and stuck sessions are repaired, and nothing else is touched."""

import os
import time
from types import SimpleNamespace

import pytest

from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.config.storage import parse_storages
from quorate.node.host import Host
from quorate.statd import activation
from quorate.storage import scan
from quorate.storage.backends.iscsi import recovery, target
from quorate.storage.backends.iscsi.driver import IscsiDriver
from quorate.storage.storages import Storages

STORAGES = parse_storages("iscsi: san\n portal nas\n target iqn.a\n")
STUCK = "can't bind conn 1:0 to session 1, retcode -107 (115)\n"


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def add_session(root, state):
    write(root / "sys/class/iscsi_session/session1/state", f"{state}\n")
    write(root / "sys/class/iscsi_session/session1/targetname", "iqn.a\n")


@pytest.mark.parametrize(
    "use", [lambda: target.Target("iqn.a", "nas").known_portals(""), lambda: scan.scan_iscsi("nas")]
)
@pytest.mark.parametrize(
    ("lock_age", "program", "program_age", "stays"),
    [
        (60, "iscsid", 90, False),
        (60, "iscsiadm", 5, False),
        (60, "iscsiadm", 90, True),
        (5, "iscsid", 90, True),
    ],
)
def test_lock_is_removed_only_without_a_holder(
    tmp_path, monkeypatch, use, lock_age, program, program_age, stays
):
    lock, started = write(tmp_path / "lock.write"), (1000 - program_age) * os.sysconf("SC_CLK_TCK")
    write(tmp_path / "uptime", "1000.00 1.00\n")
    write(tmp_path / "7/stat", f"7 ({program}) S {'0 ' * 18}{started} 0\n")
    monkeypatch.setattr(recovery, "_LOCK", lock)
    monkeypatch.setattr(recovery, "_PROC", tmp_path)
    monkeypatch.setattr(recovery, "time", SimpleNamespace(time=lambda: time.time() + lock_age))
    for module in (target, scan):
        monkeypatch.setattr(module, "run_tool", lambda *_, **__: Result(0, ""))
    use()
    assert lock.exists() == stays


@pytest.mark.parametrize(
    ("state", "log", "restarts"),
    [
        ("FAILED", STUCK * 3, 1),
        ("FREE", STUCK * 3, 1),
        ("FAILED", STUCK, 0),
        ("LOGGED_IN", STUCK * 3, 0),
        ("FAILED", STUCK.replace("1,", "11,") * 3, 0),
        ("FAILED", "connect to nas:3260 failed (No route to host)\n" * 3, 0),
    ],
)
def test_iscsid_is_restarted_once_for_a_stuck_session(tmp_path, monkeypatch, state, log, restarts):
    add_session(tmp_path, state)
    tools = []
    monkeypatch.setattr(recovery, "run_tool", lambda argv, _: tools.append(argv[0]) or Result(0, log))
    monkeypatch.setattr(IscsiDriver, "_connect", lambda *_, **__: None)
    driver = Storages(Host(settings=Settings(tmp_path), node="n1"), STORAGES).driver("san")
    driver.activate_unattended()
    driver.activate_unattended()
    assert tools.count("systemctl") == restarts


@pytest.mark.parametrize(("state", "attempts"), [("LOGGED_IN", 1), ("FAILED", 2)])
def test_broken_session_is_checked_again_before_guests_get_errors(tmp_path, monkeypatch, state, attempts):
    add_session(tmp_path, state)
    started, process = [], SimpleNamespace(poll=lambda: 0)
    monkeypatch.setattr(activation, "start", lambda argv: started.append(argv) or process)
    monkeypatch.setattr(activation, "missing_tools", lambda _: [])
    activator = activation.Activator(Settings(tmp_path), "n1", iter([0, 10, 20]).__next__)
    for _ in range(3):
        activator({"san": STORAGES["san"]})
    assert len(started) == attempts
