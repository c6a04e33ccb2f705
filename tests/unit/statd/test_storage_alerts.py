"""Thin pool warnings, the status of Ceph pools and iSCSI targets, and LVM's status beside a hanging disk."""

import json

from quorate.base.process.prober import Answer
from quorate.base.settings import Settings
from quorate.config.storage import parse_storages
from quorate.node.usage import Space
from quorate.statd.storage_alerts import StorageAlerts
from quorate.storage.status import read_alerts
from quorate.storage.usage import local_storages, statuses

THIN = "lvmthin: fast\n\tvgname pve\n\tthinpool data\n"
LATE = Answer(failure="'lvs' has not answered yet", late=True)


def pool(data, metadata=10, health=""):
    row = {"vg_name": "pve", "lv_name": "data", "lv_size": "1000", "lv_health_status": health}
    row |= {"data_percent": str(data), "metadata_percent": str(metadata)}
    return Answer(text=json.dumps({"report": [{"lv": [row]}]}))


def query(root, config, answer):
    found = [each for each in local_storages(parse_storages(config), "n1") if each.name != "local"]
    return statuses(found, set(), root, lambda questions: {each.name: answer(each) for each in questions})


def notified(root, *answers):
    """Return the severities that each answer causes. The daemon is restarted before each."""
    result = []
    for answer in answers:
        events = []
        alerts = StorageAlerts(Settings(root), "n1", lambda _, event, events=events: events.append(event))
        alerts.update(query(root, THIN, lambda _, answer=answer: answer), 0)
        result.append(",".join(event.severity for event in events))
    return result


def test_one_notification_per_crossing(tmp_path):
    assert notified(tmp_path, pool(89.9), pool(90), pool(97), LATE, pool(91)) == ["", "warning", "", "", ""]
    assert "91.0% of its data space" in read_alerts(Settings(tmp_path)).warnings["fast"]
    assert notified(tmp_path, pool(88), pool(92), pool(100), pool(99), pool(100)) == ["", "", "error", "", ""]
    assert notified(tmp_path, pool(84)) == [""]
    assert read_alerts(Settings(tmp_path)).warnings == {}
    assert notified(tmp_path, pool(90)) == ["warning"]


def test_metadata_is_reported_independently_of_data(tmp_path):
    answers = (pool(5, 80), pool(95, 81), pool(95, 93, "metadata_read_only"))
    assert notified(tmp_path, *answers) == ["warning", "warning", "error"]
    assert "is full: 93.0% of its metadata space" in read_alerts(Settings(tmp_path)).warnings["fast"]


def test_blocked_lvm_report_is_replaced_by_one_for_each_disk(tmp_path):
    links = tmp_path / "dev/disk/by-id"
    links.mkdir(parents=True)
    for name in ("sda", "sdb", "zd0"):
        (links / f"lvm-pv-uuid-{name}").symlink_to(f"../../{name}")
    answers = {"lvs": LATE, "lvs /dev/sda": LATE, "lvs /dev/sdb": pool(50)}
    config = f"{THIN}\nlvmthin: stuck\n\tvgname other\n\tthinpool data\n"
    fast, stuck = query(tmp_path, config, lambda question: answers[question.name])
    assert (fast.space, stuck.space.late) == (Space(1000, 500), True)


def test_target_is_active_only_while_logged_in(tmp_path):
    config = "iscsi: san\n\tportal san.invalid\n\ttarget iqn.2026-01.lab:a\n"
    assert query(tmp_path, config, None)[0].space.absent
    session = tmp_path / "sys/class/iscsi_session/session1"
    session.mkdir(parents=True)
    (session / "targetname").write_text("iqn.2026-01.lab:a\n")
    (session / "state").write_text("FAILED\n")
    assert "is lost" in str(query(tmp_path, config, None)[0].space)
    (session / "state").write_text("LOGGED_IN\n")
    assert query(tmp_path, config, None)[0].space == Space(0, 0)


def test_rbd_usage_and_invalid_monitor(tmp_path):
    usage = Answer(text=json.dumps({"pools": [{"name": "vms", "stats": {"stored": 3, "max_avail": 7}}]}))
    good, bad = query(tmp_path, "rbd: good\n\tpool vms\n\nrbd: bad\n\tmonhost a/b\n", lambda _: usage)
    assert good.space == Space(10, 3)
    assert "invalid Ceph monitor" in str(bad.space)
