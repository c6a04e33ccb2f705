"""`pvecm doctor` against random faults: any node reports the fault, and the advice fixes it.

The seed picks the order of the faults, the faulty node and the node that runs the doctor.
"""

from __future__ import annotations

import random
from dataclasses import dataclass

import pytest

from tests.lab import support_warnings as warnings
from tests.support.cluster.doctor_advice import (
    TIMEOUT,
    follow_advice,
    wait_for_report,
)
from tests.support.seeds import seed_of_run

pytestmark = pytest.mark.long

SEED = seed_of_run(26)


@dataclass(frozen=True)
class Fault:
    """``inject``: a script for the faulty node, with {node}, {number} and {peer} (another node's number).

    ``codes``: one must be reported, and no other. ``manual``: what an administrator does after advice that
    can only point to the cause, such as a firewall rule.
    """

    inject: str
    codes: str
    manual: str = ""


def block(rule):
    chain = "add chain inet fault input {{ type filter hook input priority 0; }}"
    return f"nft 'add table inet fault; {chain}; add rule inet fault input {rule} drop'"


UNBLOCK = "nft delete table inet fault"
FAULTS = {
    **{
        f"{unit} stopped": Fault(f"systemctl stop {unit}", "SERVICE_DOWN")
        for unit in ("pvedaemon", "pveproxy", "pvestatd")
    },
    "pvedaemon's socket removed": Fault(
        "rm /run/pvedaemon/api.sock && systemctl reload pveproxy", "SERVICE_DOWN"
    ),
    "qmeventd masked": Fault("systemctl mask --now qmeventd", "SERVICE_DOWN"),
    "pve-cluster stopped": Fault("systemctl stop pve-cluster", "SERVICE_DOWN FILE_SYSTEM_DOWN"),
    "corosync stopped": Fault("systemctl stop corosync", "COROSYNC_STOPPED NODE_OFFLINE"),
    "sshd stopped": Fault("systemctl stop ssh", "SSH_REFUSED"),
    "API port blocked": Fault(block("tcp dport 8006"), "API_UNREACHABLE", UNBLOCK),
    "SSH port blocked": Fault(block("tcp dport 22"), "SSH_REFUSED", UNBLOCK),
    "link blocked": Fault(block("ip saddr 10.77.1.{peer}"), "BAD_LINK", UNBLOCK),
    "root's key removed": Fault(
        "grep -vF \"$(cut -d' ' -f2 /root/.ssh/id_rsa.pub)\" /etc/pve/priv/authorized_keys > /tmp/keys"
        " && cp /tmp/keys /etc/pve/priv/authorized_keys",
        "SSH_REFUSED",
    ),
    "authorized_keys unlinked": Fault("rm /root/.ssh/authorized_keys", "SSH_REFUSED"),
    "certificate removed": Fault("rm /etc/pve/nodes/{node}/pve-ssl.pem", "HALF_JOINED"),
    "dead address": Fault(
        "ip address add 10.77.0.10{number}/32 dev eth0"
        " && sed -i 's/^10.77.0.{number} /10.77.0.10{number} /' /etc/hosts && systemctl restart pve-cluster"
        " && ip address del 10.77.0.10{number}/32 dev eth0",
        "DEAD_ADDRESS",
    ),
    # What a power cut leaves after the host got its new name: a directory under the old one
    "unfinished rename": Fault(
        "cd /etc/pve/nodes && mkdir -p old/qemu-server && echo 'memory: 64' > old/qemu-server/100.conf"
        " && sed 's/^{node} /old /' {node}/ssh_known_hosts > old/ssh_known_hosts",
        "UNFINISHED_RENAME",
    ),
}


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(links=2, token=None) as lab:
        yield lab


@pytest.mark.parametrize("name", random.Random(SEED).sample(sorted(FAULTS), len(FAULTS)))
def test_fault_is_reported_and_advice_fixes_it(lab, name, allow_warnings):
    allow_warnings("|".join(("corosync", warnings.MEMBERSHIP_CHANGE, warnings.SERVICE_RESTART)))
    fault, rng = FAULTS[name], random.Random(f"{SEED} {name}")
    faulty, peer = rng.sample(lab.nodes, 2)
    observer = rng.choice(lab.nodes)
    print(f"seed {SEED}: {name} on {faulty.name}, doctor on {observer.name}")
    script = fault.inject.format(node=faulty.name, number=faulty.name[1:], peer=peer.name[1:])
    faulty.run(["sh", "-c", script], timeout=TIMEOUT)

    def is_reported(report):
        # Corosync takes some seconds to notice a lost link; every other fault must show at once
        assert report["troubles"] or report["unchecked"] or fault.codes == "BAD_LINK", "the doctor says OK"
        codes = {trouble["code"] for trouble in report["troubles"]}
        return bool(codes) and codes <= set(fault.codes.split())

    report = wait_for_report(observer, is_reported, fault.codes)
    follow_advice(lab.nodes, observer, report["troubles"], decide=True)
    if fault.manual:
        faulty.run(["sh", "-c", fault.manual])
    wait_for_report(observer, lambda report: not report["troubles"] and not report["unchecked"], "OK")
    # The doctor's own word is no proof of the cure
    peer.run(["pvesh", "get", f"/nodes/{faulty.name}/version"], timeout=TIMEOUT)
    faulty.run(["ssh", "-o", "BatchMode=yes", f"root@{peer.address()}", "true"], timeout=TIMEOUT)
