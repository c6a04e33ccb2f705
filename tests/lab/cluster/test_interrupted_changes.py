"""A readdress and a rename that are interrupted: the command says where things stand, and the doctor's advice
finishes the change."""

import signal

import pytest

from lab import wait_for
from tests.lab import support_warnings as warnings
from tests.support.cluster.doctor_advice import TIMEOUT, follow_advice, wait_for_report

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

EXPECTED = "|".join(
    (
        r"end task UPID:\S*:clusternetwork:",
        warnings.MEMBERSHIP_CHANGE,
        warnings.SERVICE_RESTART,
        warnings.COROSYNC_CONF_CHANGE,
    )
)
HOLD_RESTART = """
mkdir -p /run/systemd/system/pve-cluster.service.d
printf '[Service]\\nExecStartPre=/bin/sh -c "touch /run/held; sleep 600"\\nTimeoutStartSec=600\\n' \\
    > /run/systemd/system/pve-cluster.service.d/hold.conf
systemctl daemon-reload
"""
"""Until the next boot, pve-cluster hangs when it starts: the rename waits in its second step."""


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(links=2, token=None) as lab:
        yield lab


def cure(lab, node, code):
    def has_code(report):
        return code in {trouble["code"] for trouble in report["troubles"]}

    report = wait_for_report(node, has_code, code)
    follow_advice(lab.nodes, node, [each for each in report["troubles"] if each["code"] == code], decide=True)
    wait_for_report(node, lambda report: not report["troubles"] and not report["unchecked"], "OK")


def test_interrupted_readdress_names_both_ways_and_the_doctor_finishes_it(lab, allow_warnings):
    allow_warnings(EXPECTED)
    n1, n2, _ = lab.nodes
    n2.run(["ip", "address", "add", "10.77.1.102/24", "dev", "eth1"])
    with n1.start_process(["pvecm", "node", "readdress", "n2", "--link1", "10.77.1.102"]) as command:
        wait_for(
            lambda: "# readdress" in n1.read_file("/etc/pve/corosync.conf"),
            timeout=TIMEOUT,
            what="the removal of the link",
        )
        command.signal(signal.SIGINT)
        assert command.wait(TIMEOUT) != 0
        output = command.stdout.read()
    assert "Remove link 1. To go on repeat the command" in output
    assert "pvecm node readdress n2 --link1 10.77.1.2" in output
    cure(lab, n1, "UNFINISHED_READDRESS")
    assert "ring1_addr: 10.77.1.102" in n1.read_file("/etc/pve/corosync.conf")


def test_power_cut_during_a_rename_ends_the_command_and_the_doctor_finishes_it(lab, allow_warnings):
    allow_warnings(EXPECTED)
    n1, _, n3 = lab.nodes
    n3.run(["qm", "create", "100", "--memory", "32", "--kvm", "0"])
    n3.run(["sh", "-ec", HOLD_RESTART])
    with n1.start_process(["pvecm", "node", "rename", "n3", "n4"]) as command:
        wait_for(
            lambda: n3.run(["test", "-e", "/run/held"], check=False).returncode == 0,
            timeout=TIMEOUT,
            what="the restart of pve-cluster",
        )
        n3.power_cut()
        assert command.wait(TIMEOUT) != 0
        output = command.stdout.read()
    assert "run 'pvecm node rename n3 n4' there to finish" in output
    offline = n1.run(["pvecm", "node", "rename", "n3", "n4"], check=False, timeout=TIMEOUT)
    assert "is offline" in offline.stderr
    n3.power_on()
    cure(lab, n3, "UNFINISHED_RENAME")
    assert n3.run(["qm", "status", "100"]).stdout == "status: stopped\n"
