"""Typed as printed, the doctor's advice clears each finding and deletes no volume or backup."""

import pytest

from lab import wait_for
from tests.lab import support_warnings as warnings
from tests.lab.containers.support_running_containers import BUSYBOX, prepare_node
from tests.lab.ha.support_health import findings, sh
from tests.lab.restic.support_restic import FAILED_TASKS, PACKAGES
from tests.support.cluster.advice_cases import PRELUDE, PROVOKED
from tests.support.cluster.doctor_advice import follow_advice, wait_for_report

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

CT = f"ct() {{ pct create $1 {BUSYBOX} --rootfs local:0.05 --unprivileged 1; }}"
EXPECTED = (
    FAILED_TASKS,
    warnings.MEMBERSHIP_CHANGE,
    warnings.SERVICE_RESTART,
    "corosync|replication job error|vm:150",
)
PATIENT = ("--timeout", "90")


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(nodes=2, token=None, packages=PACKAGES) as lab:
        for node in lab.nodes:
            node.systemctl("stop", "pve-health")  # it would only repeat the doctor's work
        prepare_node(n1 := lab.node("n1"))
        sh(n1, "pvesm set local --content images,rootdir,vztmpl")
        sh(n1, "pvesm add dir short --path /srv/short --content backup --prune-backups keep-last=1")
        yield lab


def findings_of(fault, report):
    return [
        each
        for each in report["troubles"]
        if each["code"] == fault.code and fault.evidence in each["evidence"]
    ]


def wait_until_all(node, faults, *, reported):
    """A finding does not count as cleared while a check has no result."""

    def holds(report):
        pending = [
            each.code
            for each in faults
            if each.node == node.name and bool(findings_of(each, report)) != reported
        ]
        print("waiting for", pending)
        return not pending and (reported or all(text.startswith("guest ") for text in report["unchecked"]))

    return wait_for_report(node, holds, "the findings" if reported else "the findings to clear", *PATIENT)


@pytest.mark.parametrize("group", PROVOKED)
def test_advice_clears_its_finding_and_loses_nothing(lab, group, allow_warnings):
    allow_warnings("|".join(EXPECTED))
    faults = PROVOKED[group]
    for fault in faults:
        sh(lab.node("n1"), f"{PRELUDE}{CT}\n{fault.script}")
    nodes = [lab.node(name) for name in sorted({fault.node for fault in faults})]
    reports = {node.name: wait_until_all(node, faults, reported=True) for node in nodes}
    for fault in faults:
        advice = lab.nodes, lab.node(fault.node), findings_of(fault, reports[fault.node])
        follow_advice(*advice)
        if fault.choice:
            follow_advice(*advice, **fault.choice)
    for node in nodes:
        wait_until_all(node, faults, reported=False)


def test_health_has_the_same_advice_and_all_its_checks_work(lab, allow_warnings):
    allow_warnings("|".join(EXPECTED))
    n1 = lab.node("n1")
    sh(n1, "pvesm alloc local 160 vm-160-disk-0.raw 1M")
    for node in lab.nodes:
        node.systemctl("restart", "pve-health")

    def is_complete():
        found = findings(n1)
        return "vm-160" in str(found) and "CHECK_FAILED node/n1" not in found

    wait_for(is_complete, timeout=300, period=5, what="all checks", seen=lambda: findings(n1))
    assert "#   n1# pvesm free local:160/vm-160-disk-0.raw" in sh(n1, "pvecm health", fails=True)
    follow_advice(lab.nodes, n1, [findings(n1)["VOLUME_UNUSED storage/n1/local"]])
