"""Sites of several nodes: shared storage, migration, HA, local replication, and relays."""

from __future__ import annotations

import json

import pytest

from lab import wait_for
from lab.cluster import form_cluster, join, wait_writable
from lab.guests.checking_vm import install
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.lab.sites.support_sites import DISK, SiteVM, is_running, pair, sh, status, wait_status

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def lab(laboratories, tmp_path_factory):
    """Only n4 is reachable, so n5 sends and receives through it."""
    with laboratories.lab(nodes=5) as lab:
        form_cluster(lab, ["n1", "n2", "n3"], cluster="home", token=None)
        n4, n5 = lab.nodes[3:]
        sh(n4, f"pvecm create away --nodeid 4 --link0 {n4.address()}")
        wait_writable(n4)
        join(n5, n4, links=1)
        wait_writable(n5)
        share = tmp_path_factory.mktemp("share")
        for node in lab.nodes:
            install(node)
        for node in lab.nodes[:3]:
            node.mount(share, "/mnt/share")
        sh(lab.nodes[0], "pvesm add dir share --path /mnt/share --shared 1 --content images")
        pair(lab.nodes[0], lab.nodes[3], f"--address {lab.nodes[3].address()}")
        yield lab


def standby_node(lab, vmid):
    return lab.node(status(lab.nodes[3], vmid)["node"])


def protect(lab, vm, owner):
    sh(owner, f"ha-manager protect {vm.vmid} --site away")
    away = standby_node(lab, vm.vmid)
    away.run(["qm", "set", str(vm.vmid), "--skiplock", "1", "--args", vm.arguments()])
    return away


def test_standby_has_the_writes_that_a_guest_made_on_another_node_before_it_returned(lab):
    n1, n2 = lab.nodes[:2]
    vm = SiteVM(lab.nodes, 100)
    vm.boot(n1, "share:0.015625")
    away = protect(lab, vm, n1)
    sh(n1, "qm stop 100")
    vm.wait_until_sent(away, vm.acknowledged())

    sh(n2, "systemctl stop pve-sites")  # so that the standby keeps the state that n1 has recorded
    sh(n1, "qm migrate 100 n2")
    vm.start(n2)
    sh(n2, "qm stop 100; qm migrate 100 n1; systemctl start pve-sites")
    vm.wait_until_sent(away, vm.acknowledged())

    vm.start(n1)
    compared = [node.journal("pve-sites").count("comparing 'share:100") for node in (n1, n2)]
    for source, target in ((n1, n2), (n2, n1)):
        sh(source, f"qm migrate 100 {target.name} --online")
        vm.wait_for_progress(target)
        vm.wait_until_sent(away, vm.acknowledged())
    sh(n1, "qm stop 100")
    wait_for(lambda: vm.read_disks(away) == vm.read_disks(n1), timeout=60, period=1, what="equal disks")
    assert [node.journal("pve-sites").count("comparing 'share:100") for node in (n1, n2)] == compared


def test_managed_and_replicated_guest_moves_through_relays_and_gets_its_protection_back(lab):
    n1, n2 = lab.nodes[:2]
    vm = SiteVM(lab.nodes, 101)
    vm.boot(n1, DISK)
    sh(n1, "pvesr create-local-job 101-0 n2; ha-manager add vm:101")
    away = protect(lab, vm, n1)
    assert away.name == "n5"
    wait_for(lambda: "vm:101 (n1, started)" in sh(n1, "ha-manager status"), timeout=120, period=1, what="HA")

    acknowledged = vm.move(n1, away)
    vm.verify(away)
    assert vm.reports(away)[0].step > acknowledged
    wait_for(
        lambda: "disable" in n1.read_file("/etc/pve/replication.cfg"), timeout=30, what="the job's pause"
    )
    assert "state ignored" in n1.read_file("/etc/pve/ha/resources.cfg")
    vm.wait_until_sent(n1, vm.acknowledged())
    assert not is_running(n1, 101)

    acknowledged = vm.move(away, n1)
    vm.verify(n1)
    assert vm.reports(n1)[0].step > acknowledged
    assert "state started" in n1.read_file("/etc/pve/ha/resources.cfg")
    assert "disable" not in n1.read_file("/etc/pve/replication.cfg")
    assert "end replication job" in sh(n1, "pvesr run --id 101-0 --verbose")
    assert "lost" not in sh(n1, "pvesm list local") + sh(away, "pvesm list local")

    sh(n1, "ha-manager remove vm:101")
    sh(n1, "qm migrate 101 n2 --online --with-local-disks")
    vm.wait_for_progress(n2)
    vm.wait_until_sent(away, vm.acknowledged())
    assert "comparing 'local:101" not in n2.journal("pve-sites")
    wait_status(n2, 101, "in order", lambda row: row["state"] == "ok")


def test_failover_to_an_older_replica_leaves_a_point_and_ha_waits_for_the_site(lab, allow_warnings):
    allow_warnings(f"{NODE_FAILURE}|vm:102|qmstart:102|target node 'n3' is offline")
    n1, n2, n3, n4 = lab.nodes[:4]
    vm = SiteVM(lab.nodes, 102)
    vm.boot(n3, DISK)
    sh(n3, "pvesr create-local-job 102-0 n2 --schedule '*/30'; ha-manager add vm:102")
    away = protect(lab, vm, n3)
    sh(n3, "pvesr run --id 102-0")
    wait_for(lambda: "vm:102 (n3, started)" in sh(n1, "ha-manager status"), timeout=120, period=1, what="HA")
    vm.wait_for_progress(n3)
    vm.wait_until_sent(away, vm.acknowledged())

    sh(n4, "systemctl stop pve-sites")
    for node in (n1, n2, n3):  # as after a power cut of the whole site
        sh(node, "systemctl stop pve-sites; rm -r /run/pve-sites/cleared")
    state = away.read_file("/var/lib/pve-manager/replicas/102/site.json")
    n3.power_cut()
    for node in (n1, n2):
        sh(node, "systemctl start pve-sites")
    wait_for(
        lambda: "waiting for the other site" in sh(n1, "ha-manager status"),
        timeout=400,
        period=2,
        what="HA to wait",
        seen=lambda: sh(n1, "ha-manager status"),
    )
    assert "vm:102 (n2, " in sh(n1, "ha-manager status")
    sh(n4, "systemctl start pve-sites")
    wait_for(lambda: is_running(n2, 102), timeout=120, period=1, what="the start")
    for node in (n2, away):
        wait_status(node, 102, "the report", lambda row: "was set back" in " ".join(row["problems"]))
    link = json.loads(away.read_file("/etc/pve/sites/guests/102.json"))["id"]
    points = json.loads(away.read_file(f"/etc/pve/sites/points/{link}.json"))["points"]
    (kept,) = (point for point in points if point["rewind"])
    assert kept["copy"]["state"] in state
    wait_for(lambda: not sh(n1, "ls /etc/pve/sites/rewinds"), timeout=60, what="the end of the note")
