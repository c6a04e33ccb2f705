"""A cluster whose firewall drops everything by default in both directions.

The tests share the cluster and build on each other. n3 is an outside server until it joins.
"""

import re

import pytest

from lab import wait_for
from lab.cluster import fingerprint, link_options, wait_api, wait_writable
from lab.handmade import wait_quorate
from lab.nodes.bmc import PASSWORD, Bmc
from lab.roots.base import ROOT_PASSWORD
from lab.storage.ceph import ExternalCeph
from tests.lab.ceph.support_rbd import add_storage
from tests.lab.cluster.support_pvecm import let_in
from tests.lab.containers.support_running_containers import BUSYBOX, prepare_node
from tests.lab.firewall.support_firewall import (
    CLOSED,
    CLUSTER_FW,
    close,
    has_table,
    is_loaded,
    probe,
    sh,
    wait_until_kept,
)
from tests.lab.ha.support_ha import NODE_FAILURE

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

TOKEN = 6000
"""ms: Ceph's daemons compete with Corosync for the machine's cores."""
STORAGE = "dir: local\n\tpath /var/lib/vz\n\tcontent images,rootdir,vztmpl,backup\n"
VM = "--memory 32 --kvm 0 --vga none --scsi0 local:0.01 --boot order=scsi0"
HOST_RULES = "[RULES]\nOUT DROP -p tcp -dport 5999\n"


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(nodes=3, links=3, members=2, cluster_links=1, token=TOKEN, ceph=True) as lab:
        n1, n2, _ = lab.nodes
        assert (probe(n1, n2), sh(n1, "nft list tables")) == ("ACCEPT", "")
        close(n1, n2)
        for node in (n1, n2):
            prepare_node(node)
        n1.write_file("/etc/pve/storage.cfg", STORAGE)
        wait_until_kept(n1, n2)
        yield lab


@pytest.fixture(autouse=True)
def stays_closed(lab, allow_warnings):
    """A rollback would open the nodes, but its message fails the test."""
    allow_warnings("unable to show the space of storage '(outside|vms)'")  # Ceph has no manager, or is new
    forget_connections(*lab.nodes)
    yield
    n1, n2, _ = lab.nodes
    assert not n1.is_on or probe(n1, n2) == "DROP"


def forget_connections(*nodes):
    """Make sure that what follows depends neither on an earlier connection nor on a temporary rule."""
    for node in filter(has_table, nodes):
        sh(node, "nft flush set inet quorate temporary4; conntrack --flush")


def wait_for_links(node, count):
    wait_for(
        lambda: sh(node, "corosync-cfgtool -s").split().count("connected") == count,
        timeout=120,
        what=f"{count} connections of Corosync",
    )


def test_qdevice_votes(lab, allow_warnings):
    allow_warnings("corosync-qdevice")
    n1, n2, server = lab.nodes
    server.systemctl("start", "corosync-qnetd")
    let_in(n1, server)
    assert probe(n2, server, 5403) == "DROP"
    sh(n1, f"pvecm qdevice setup {server.address()}")
    forget_connections(n1, n2)
    for node in (n1, n2):
        node.systemctl("restart", "corosync-qdevice")
        sh(node, "until corosync-qdevice-tool -s | grep 'State:.*Connected'; do sleep 1; done", timeout=120)
    sh(n1, "until corosync-quorumtool -s | grep 'Total votes: *3'; do sleep 1; done", timeout=120)
    sh(n1, "pvecm qdevice remove")


def test_network_storage_is_reachable_from_all_nodes(lab):
    n1, n2, server = lab.nodes
    ceph = ExternalCeph(server).create()
    n1.write_file("/root/keyring", ceph.keyring())
    assert probe(n2, server, 3300) == "DROP"
    add_storage(n1, ceph, "rbd", "outside", "--content", "images", keyring="/root/keyring")
    forget_connections(n1, n2)
    sh(n1, "pvesm alloc outside 100 vm-100-disk-0 4M")
    assert "vm-100-disk-0" in sh(n2, "pvesm list outside")
    sh(n1, "pvesm remove outside")
    for daemon in ("osd", "mon"):
        ceph.stop(daemon)
    wait_for(lambda: probe(n2, server, 3300) == "DROP", timeout=60, what="the storage's rule to go")


def test_fence_device_answers(lab):
    n1 = lab.node("n1")
    bmc = Bmc(lab.record, "n2")
    bmc.start()
    add = ["ha-manager", "fence", "add", "bmc", "fence_ipmilan", "--node", "n2", "--password", PASSWORD]
    n1.run([*add, *bmc.options])
    assert "bmc" in sh(n1, "ha-manager fence test n2")
    bmc.stop()


def test_link_is_added_and_a_closed_node_joins_without_warnings(lab):
    n1, _, n3 = lab.nodes
    sh(n1, "pvecm link add 1 --network 10.77.1.0/24")
    close(n3)
    add = ["pvecm", "add", n1.address(), "--fingerprint", fingerprint(n1), *link_options(n3, 2)]
    done = n3.run(add, input=f"{ROOT_PASSWORD}\n", timeout=300)
    # A busy machine causes the warnings about latency and jitter; a blocked probe causes the others
    timing = ("ms on average", "round trips differ")
    warnings = [line for line in (done.stdout + done.stderr).splitlines() if "WARN:" in line]
    assert [line for line in warnings if not any(text in line for text in timing)] == []
    wait_quorate(lab.nodes)
    wait_writable(n3)
    wait_api(n3)
    forget_connections(*lab.nodes)
    wait_for_links(n3, 4)
    assert probe(n3, n1) == "DROP"


def test_guests_migrate_and_replicate_over_the_migration_network(lab):
    n1, n2, n3 = lab.nodes
    sh(n3, "ip link add vmbr0 up type bridge")
    sh(n1, "pvesh set /cluster/options --migration secure,network=10.77.2.0/24")
    sh(n1, f"qm create 100 {VM} --net0 virtio,bridge=vmbr0,firewall=1; qm start 100")
    for source, target, kind in ((n1, n3, "insecure"), (n3, n2, "tls"), (n2, n1, "secure")):
        log = sh(source, f"qm migrate 100 {target.name} --online --with-local-disks --migration_type {kind}")
        assert target.address(2) in log
    sh(n1, "pvesr create-local-job 100-0 n2 --schedule yearly")
    sh(n1, "pvesr run --id 100-0")
    assert "replicated the last changes" in sh(n1, "qm migrate 100 n2 --online")
    sh(n2, "qm stop 100")

    sh(n1, f"pct create 200 {BUSYBOX} --rootfs local:0.05 --start 1; pct migrate 200 n2 --restart 1")
    assert "running" in sh(n2, "pct status 200; pct stop 200")


@pytest.mark.parametrize(("tool", "vmid"), [("qm", 110), ("pct", 210)])
def test_rules_follow_clone_backup_and_restore_and_go_with_the_guest(lab, tool, vmid):
    n1, rules = lab.node("n1"), "[OPTIONS]\nenable: 1\n[RULES]\nIN SSH(ACCEPT) # Büro\n"
    options = VM if tool == "qm" else f"{BUSYBOX} --rootfs local:0.05"
    clone, restored = vmid + 1, vmid + 2
    sh(n1, f"{tool} create {vmid} {options}")
    n1.write_file(f"/etc/pve/firewall/{vmid}.fw", rules)
    sh(n1, f"{tool} clone {vmid} {clone}; vzdump {vmid} --storage local; {tool} destroy {vmid}")
    archive = sh(n1, f"ls /var/lib/vz/dump/*-{vmid}-* | grep -v 'log$' | head -n 1").strip()
    restore = f"qmrestore {archive} {restored}" if tool == "qm" else f"pct restore {restored} {archive}"
    sh(n1, f"{restore} --storage local")
    assert [n1.read_file(f"/etc/pve/firewall/{copy}.fw") for copy in (clone, restored)] == [rules, rules]
    sh(n1, f"{tool} destroy {clone}; {tool} destroy {restored}")
    assert sh(n1, "ls /etc/pve/firewall") == "cluster.fw\n"


def test_own_ceph_stores_a_volume(lab):
    n1, n2, n3 = lab.nodes
    sh(n1, "pveceph init --network 10.77.2.0/24 --size 1; pveceph mon create")
    sh(n2, "truncate -s 2G /srv/osd.img; pveceph osd create /srv/osd.img")
    sh(n1, "pveceph pool create vms --pg_num 4 --add_storages 1")
    sh(n3, "pvesm alloc vms 300 vm-300-disk-0 4M")
    assert "vm-300-disk-0" in sh(n1, "pvesm list vms; pvesm remove vms")
    for node in (n2, n1):
        sh(node, "systemctl stop 'ceph-osd@*' 'ceph-mgr@*' 'ceph-mon@*'")
    sh(n1, "rm /etc/pve/ceph.conf")


def test_node_keeps_its_rules_through_readdress_and_rename(lab, allow_warnings):
    allow_warnings(NODE_FAILURE)
    n1, _, n3 = lab.nodes
    assert probe(n3, n1, 5999) == "ACCEPT"
    n1.write_file("/etc/pve/nodes/n3/host.fw", HOST_RULES)
    wait_for(lambda: probe(n3, n1, 5999) == "DROP", timeout=60, what="the host's rule")
    wait_until_kept(n3)
    sh(n3, "ip address add 10.77.1.103/24 dev eth1")
    sh(n1, "pvecm node readdress n3 --link1 10.77.1.103")
    forget_connections(*lab.nodes)
    wait_for_links(n3, 4)

    sh(n3, "systemd-run --unit monitor nft monitor chains")
    sh(n1, "pvecm node rename n3 db")
    wait_quorate(lab.nodes)
    wait_for(lambda: is_loaded(n3), timeout=60, what="the rules under the new name")
    assert n1.read_file("/etc/pve/nodes/db/host.fw") == HOST_RULES
    assert probe(n3, n1, 5999) == "DROP"

    def removals():
        """A restart replaces the table in one transaction, which adds the chain before 'output'."""
        events = ", ".join(
            re.findall(r"(?:add|delete) chain inet quorate (?:host-out|output)", n3.journal("monitor"))
        )
        events = events.replace(" chain inet quorate ", " ")
        return events.count("delete host-out") - events.count("add host-out, add output")

    assert removals() == 0
    n1.write_file("/etc/pve/nodes/db/host.fw", "[OPTIONS]\n")
    wait_for(lambda: removals() == 1, timeout=60, what="the monitor to show a removal")


def test_corosync_precedes_user_rules(lab):
    n1, _, n3 = lab.nodes
    n1.write_file(CLUSTER_FW, f"{CLOSED}[RULES]\nIN DROP -p udp\nOUT DROP -p udp\n")
    wait_for(lambda: "jump cluster-in" in sh(n3, "nft list ruleset"), timeout=60, what="the rule")
    forget_connections(*lab.nodes)
    wait_until_kept(*lab.nodes)
    wait_for_links(n3, 4)


def test_removed_node_loses_its_automatic_rules_and_boots_closed_without_quorum(lab, allow_warnings):
    allow_warnings(NODE_FAILURE)
    n1, n2, n3 = lab.nodes
    sh(n3, "systemctl disable pve-firewall; systemctl mask pve-firewall")
    n3.power_off()
    assert "10.77.1.103" in sh(n1, "nft list ruleset")
    sh(n1, "pvecm delnode db; pvecm delnode db --cleanup; test ! -e /etc/pve/nodes/db/host.fw")
    wait_for(lambda: "10.77.1.103" not in sh(n1, "nft list ruleset"), timeout=60, what="its rules to go")

    n1.power_cut()
    n2.power_cut()
    n3.power_on()
    assert "jump cluster-in" in sh(n3, "nft list ruleset")
    sh(n3, "systemctl unmask pve-firewall; pve-firewall start")
    wait_for(lambda: is_loaded(n3), timeout=120, what="the daemon to take over without quorum")
    loads = n3.journal("pve-firewall").count("loaded the")
    sh(n3, "pve-firewall restart")
    wait_for(lambda: n3.journal("pve-firewall").count("loaded the") > loads, timeout=120, what="the reload")
    assert "removed the" not in n3.journal()
    sh(n3, "systemctl stop pve-firewall")
    assert not has_table(n3)
