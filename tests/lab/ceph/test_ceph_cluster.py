"""A three-node Ceph, built by the guide's commands: migration, failover, and changes of its nodes.

The tests share the cluster, and the last ones take it apart.
"""

from __future__ import annotations

import json
import re

import pytest

from lab.cluster import wait_writable
from lab.guests.ha import HaCluster
from tests.lab.ceph.support_ceph import TIMEOUT, query, refused, run, troubles, wait_clean, wait_until
from tests.lab.guide import PAGES, perform, read_guide
from tests.lab.ha.support_ha import NODE_FAILURE

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

HEAVY_LOAD_TOKEN = 10_000
"""ms: Ceph's daemons compete with Corosync and pmxcfs for the machine's cores."""


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(ceph=True, token=HEAVY_LOAD_TOKEN) as lab:
        list(perform(lab, read_guide(PAGES / "ceph.md")))
        yield lab


@pytest.fixture(autouse=True)
def failures(allow_warnings):
    allow_warnings(f"{NODE_FAILURE}|end task UPID:.*:ceph|space of storage")


def test_writing_vm_migrates_live_and_fails_over_without_losing_a_flushed_write(lab, tmp_path):
    n1, _, n3 = lab.nodes
    ha = HaCluster(lab, tmp_path, storage=False)
    vm = ha.add_vm(100, n1, managed=False, virtio0="vms:0.01")
    run(n1, "qm start 100")
    vm.wait_for_writes([n1])
    run(n1, "qm migrate 100 n3 --online")
    migrated = vm.verify(n3)
    assert not vm.has_process(n1)

    run(n3, f"ha-manager add {vm.sid}")
    ha.wait_started(vm, n3)
    wait_clean(n1)
    n3.power_cut()  # takes a monitor and an OSD with it
    owner, _ = vm.wait_for_failover(n3, timeout=TIMEOUT)
    ha.wait_started(vm, owner)
    assert vm.verify(owner) > migrated
    vm.check()
    assert "OSD_DOWN" in troubles(n1)["CEPH_WARNING"]
    assert "Ceph needs osd." in refused(n1, "pvecm ok-to-stop n2", 1)

    n3.power_on()
    wait_writable(n3)
    wait_clean(n1)
    assert query(n1, "ceph quorum_status")["quorum_names"] == ["n1", "n2", "n3"]
    vm.verify(owner)
    run(owner, f"ha-manager remove {vm.sid}")
    run(owner, "qm stop 100")


def test_guests_wait_for_a_ceph_that_is_late_after_a_power_failure(lab, allow_warnings):
    allow_warnings("waiting for storage|end task UPID:n1:.*:qmstart:111")
    n1, n2, n3 = lab.nodes
    for vmid in (110, 111):
        run(n1, f"qm create {vmid} --kvm 0 --memory 32 --scsi0 vms:0.01 --onboot {int(vmid == 111)}")
    run(n1, "ha-manager add vm:110")
    wait_until(n1, "HA to start the VM", lambda: "running" in run(n1, "qm status 110"))
    for node in (n2, n3):
        run(node, f"sh -ec 'systemctl mask ceph-mon@{node.name}; sync'")
    for node in lab.nodes:
        node.power_cut()
    for node in lab.nodes:
        node.power_on(wait=False)
    wait_writable(n1)
    wait_until(
        n1, "HA to wait", lambda: "waiting for storage 'vms'" in run(n1, "ha-manager status --verbose")
    )
    wait_until(n1, "the start to wait", lambda: "waiting for storage: vms" in n1.journal("pve-guests", "-b"))
    for node in (n2, n3):
        run(node, f"sh -ec 'systemctl unmask ceph-mon@{node.name}; systemctl start ceph-mon@{node.name}'")
    wait_until(n1, "both VMs to run", lambda: run(n1, "qm list").count("running") == 2)
    assert "restart policy" not in n1.journal("pve-ha-lrm", "-b")
    run(n1, "sh -ec 'ha-manager remove vm:110; for id in 110 111; do qm stop $id; qm destroy $id; done'")
    for node in lab.nodes:
        run(node, "pveceph start")
    wait_clean(n1)


def test_erasure_coded_pool_stores_a_volume(lab):
    n1 = lab.node("n1")
    assert "needs 4 of 'host'" in refused(n1, "pveceph pool create ec --erasure-coding k=2,m=2")
    run(n1, "pveceph pool create ec --erasure-coding k=2,m=1 --pg_num 4")
    run(n1, "pvesm alloc ec 101 vm-101-disk-0 4M")
    assert query(n1, "rbd info ec-metadata/vm-101-disk-0")["data_pool"] == "ec-data"
    assert "holds 1 images" in refused(n1, "pveceph pool destroy ec-data --remove_storages 1")
    run(n1, "pveceph pool destroy ec-data --remove_storages 1 --force 1")
    run(n1, "pveceph pool destroy ec-metadata --force 1")
    assert query(n1, "ceph osd erasure-code-profile ls") == ["default"]


def test_pool_with_one_copy_is_refused_with_the_way_to_allow_it(lab):
    n1, create = lab.node("n1"), "pveceph pool create single --size 1 --pg_num 1"
    run(n1, re.search(r"until you run '(.*?)'", refused(n1, create))[1])
    run(n1, create)
    assert query(n1, "pveceph pool get single")["size"] == 1
    run(n1, "pveceph pool destroy single")


def test_daemons_are_destroyed_on_their_own_node_only(lab):
    n1, n2, _ = lab.nodes
    for kind in ("mon", "mgr", "mds"):
        assert "is on node 'n2'" in refused(n1, f"pveceph {kind} destroy n2")
        run(n2, f"pveceph {kind} destroy n2")
    assert "n2" not in n1.read_file("/etc/pve/ceph.conf")
    assert "10.77.0.2" not in n1.read_file("/etc/pve/ceph.conf")
    assert run(n2, "find /var/lib/ceph -name ceph-n2") == ""
    run(n2, "pveceph mon create")
    assert [row["host"] for row in query(n1, "pveceph mon list") if row["quorum"]] == ["n1", "n2", "n3"]


def test_renamed_node_keeps_its_place_in_the_crush_map(lab):
    n1, _, n3 = lab.nodes

    def hosts():
        return {item["name"]: item["id"] for item in query(n1, "ceph osd tree")["nodes"] if item["id"] < -1}

    before = hosts()
    run(n3, "pvecm node rename n3 third")
    run(n3, "pveceph restart --service osd")
    wait_clean(n1)
    before["third"] = before.pop("n3")
    assert hosts() == before
    assert {row["name"]: row["host"] for row in query(n1, "pveceph mon list")}["n3"] == "third"


def test_dead_node_is_removed_from_ceph_by_another(lab):
    n1, _, n3 = lab.nodes
    name = run(n3, "hostname").strip()
    osd = run(n3, "ls /var/lib/ceph/osd").strip().removeprefix("ceph-")
    assert "still runs Ceph daemons" in refused(n1, f"pvecm delnode {name}")
    n3.power_cut()
    wait_until(n1, "its OSD to be down", lambda: query(n1, "ceph osd stat")["num_up_osds"] == 2)
    wait_until(  # Ceph may notice before Corosync's token has timed out
        n1,
        "the node to be offline",
        lambda: not json.loads(run(n1, "cat /etc/pve/.members"))["nodelist"][name]["online"],
    )
    assert f"'pveceph mon destroy n3', 'pveceph osd destroy {osd}'" in run(n1, f"pvecm delnode {name}")
    run(n1, "pveceph mon destroy n3")
    run(n1, f"pveceph osd out {osd}")
    wait_until(
        n1,
        "PGs to be active",
        lambda: "stale" not in (text := run(n1, "ceph pg stat")) and "peering" not in text,
    )
    run(n1, f"pveceph osd destroy {osd}")
    assert name not in run(n1, "ceph osd tree")
    assert [row["name"] for row in query(n1, "pveceph mon list")] == ["n1", "n2"]
