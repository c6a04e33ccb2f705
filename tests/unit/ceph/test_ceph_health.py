"""How Ceph's reports are interpreted."""

import pytest

from quorate.ceph.connection import without_keys
from quorate.ceph.osds import unavailable_groups
from quorate.doctor.ceph import health_troubles
from quorate.doctor.troubles import Kind


def check(severity, details=0, muted=False):
    detail = [{"message": f"pg {number}"} for number in range(details)]
    return {"severity": severity, "summary": {"message": "summary"}, "detail": detail, "muted": muted}


@pytest.mark.parametrize(
    ("code", "severity", "kind"),
    [
        ("OSD_DOWN", "HEALTH_WARN", Kind.CEPH_WARNING),
        ("OSD_FULL", "HEALTH_ERR", Kind.CEPH_ERROR),
        ("PG_AVAILABILITY", "HEALTH_WARN", Kind.CEPH_ERROR),
    ],
)
def test_health_check_becomes_a_trouble_with_few_details(code, severity, kind):
    (trouble,) = health_troubles(
        {"checks": {code: check(severity, 50), "MUTED": check(severity, muted=True)}}
    )
    assert trouble.kind is kind
    assert trouble.evidence == f"{code}: summary\npg 0\npg 1\npg 2\nand 47 more"


@pytest.mark.parametrize(
    ("state", "unavailable"),
    [
        ("active+undersized+degraded", 0),
        ("stale+active+clean", 4),
        ("active+recovery_unfound+degraded", 4),
        ("undersized+peered", 4),
        ("activating", 4),
        ("unknown", 4),
    ],
)
def test_groups_without_a_running_copy_are_counted(state, unavailable):
    states = [{"name": "active+clean", "num": 9}, {"name": state, "num": 4}]
    assert unavailable_groups({"pg_summary": {"num_pg_by_state": states}}) == unavailable


def test_keys_in_a_tools_output_are_hidden():
    assert without_keys(f"--add-key AQ{'B/+9' * 9}== failed") == "--add-key (hidden) failed"
