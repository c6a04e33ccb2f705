"""pveceph on one node, with Ceph's real daemons and an OSD on a file."""

from __future__ import annotations

import json

import pytest

from lab.cluster import wait_mounted
from tests.lab.ceph.support_ceph import query, refused, run, troubles, wait_clean, wait_until

long = pytest.mark.long
pytestmark = pytest.mark.timeout(1800)

API = "/nodes/localhost/ceph"
MON_DATA = "/var/lib/ceph/mon/ceph-n1"


@pytest.fixture(scope="module")
def node(laboratories):
    with laboratories.lab(nodes=1, ceph=True, daemons=False) as lab:
        node = lab.node("n1")
        node.systemctl("unmask", "pve-cluster")
        node.systemctl("start", "pve-cluster")
        wait_mounted(node)
        run(node, "mkdir -p /etc/pve/nodes/n1")  # as the daemons would; pvecm doctor needs it
        assert "pveceph configuration not initialized" in refused(node, "pveceph mon create")
        node.write_file("/etc/ceph/ceph.conf", "[global]\n")
        assert "is not a symlink" in refused(node, "pveceph init")
        run(node, "rm /etc/ceph/ceph.conf")
        run(node, "pveceph init --size 1")
        settings = "[global]\n# for the lab\npaxos propose interval = 0.1\nmgr_initial_modules =\n"
        node.write_file("/etc/pve/ceph.conf", node.read_file("/etc/pve/ceph.conf") + settings)
        run(node, "pveceph mon create")
        run(node, "truncate -s 2G /srv/osd.img")
        run(node, "pveceph osd create /srv/osd.img --crush-device-class fast")
        run(node, "pveceph pool create vms --pg_num 4 --add_storages 1")
        yield node


@pytest.fixture(autouse=True)
def refusals(allow_warnings):
    allow_warnings("end task UPID:n1:.*:(ceph|srv)")


def test_new_cluster_has_the_expected_layout_and_stores_a_volume(node):
    conf = node.read_file("/etc/ceph/ceph.conf")
    assert "\tmon_host = 10.77.0.1\n" in conf
    assert "\t# for the lab\n\tpaxos_propose_interval = 0.1\n" in conf
    assert "[mon.n1]\n\tpublic_addr = 10.77.0.1\n" in conf
    keys = f"/etc/ceph/ceph.client.admin.keyring {MON_DATA}/keyring /var/lib/ceph/osd/ceph-0/keyring"
    assert set(run(node, f"stat -c %U:%a {keys}").split()) == {"ceph:600"}
    assert run(node, "systemctl is-enabled ceph-mon@n1 ceph-mgr@n1 ceph-osd@0").split() == ["enabled"] * 3
    assert "pve-cluster.service" in run(node, "systemctl show -p After ceph-osd@0")
    run(node, "pvesm alloc vms 100 vm-100-disk-0 4M")
    assert "still in use by storage 'vms'" in refused(node, "pveceph pool destroy vms --remove_storages 1")
    assert query(node, "rbd ls vms") == ["vm-100-disk-0"]


def test_status_and_lists_report_the_daemons(node):
    status = query(node, "pvesh get /cluster/ceph/status")
    assert (status["monmap"]["mons"][0]["name"], status["mgrmap"]["active_name"]) == ("n1", "n1")
    assert [(row["host"], row["quorum"]) for row in query(node, "pveceph mon list")] == [("n1", 1)]
    (osd,) = query(node, "pveceph osd list")
    assert (osd["host"], osd["status"], osd["in"], osd["device_class"]) == ("n1", "up", 1, "fast")
    assert {row["pool_name"]: row["pg_num"] for row in query(node, "pveceph pool ls")}["vms"] == 4


def test_last_monitor_and_used_osd_are_protected(node):
    assert "can't remove last monitor" in refused(node, "pveceph mon destroy n1")
    assert "is in use (in)" in refused(node, "pveceph osd destroy 0")
    node.write_file("/srv/notes", "data")
    assert "already in use: the file holds data" in refused(node, "pveceph osd create /srv/notes")
    assert node.read_file("/srv/notes") == "data"


@long
def test_doctor_reports_a_flag(node):
    run(node, "pveceph flags set --noout 1")
    assert "noout flag(s) set" in troubles(node)["CEPH_WARNING"]
    run(node, "pvesh set /cluster/ceph/flags/noout --value 0")


def test_data_of_a_newer_release_is_not_started(node):
    newer = "/var/lib/ceph/mon/ceph-newer"
    run(node, f"mkdir {newer}")
    node.write_file(f"{newer}/min_mon_release", "99\n")
    try:
        assert "holds data of Ceph 99" in refused(node, "pveceph start --service mon.newer")
        assert run(node, f"ls {newer}").split() == ["min_mon_release"]
    finally:
        run(node, "systemctl stop ceph-mon@newer")
        run(node, f"rm -r {newer}")


@long
def test_osd_label_of_a_newer_release_is_not_started(node):
    label = "ceph-bluestore-tool set-label-key --dev /srv/osd.img -k require_osd_release -v"
    run(node, "pveceph stop --service osd.0")
    release = node.read_file("/var/lib/ceph/osd/ceph-0/require_osd_release").strip()
    run(node, f"{label} 99")
    assert "holds data of Ceph 99" in refused(node, "pveceph start --service osd")
    run(node, f"{label} {release}")
    run(node, "pveceph restart --service osd")
    wait_until(node, "osd.0 to be up", lambda: query(node, "ceph osd stat")["num_up_osds"] == 1)


@long
def test_interrupted_creation_is_completed_by_repeating_it(node):
    assert "already exists" in refused(node, "pveceph mon create")
    assert "belongs to Ceph's osd.0" in refused(node, "pveceph osd create /srv/osd.img")
    run(node, "systemctl disable --now ceph-mon@n1 ceph-mgr@n1 ceph-osd@0")
    run(node, f"mv {MON_DATA} /var/lib/ceph/mon/new-n1")
    run(node, "pveceph mon create")
    assert "created osd.0" in run(node, "pveceph osd create /srv/osd.img")
    assert run(node, "systemctl is-enabled ceph-mon@n1 ceph-mgr@n1 ceph-osd@0").split() == ["enabled"] * 3
    assert node.read_file("/etc/pve/ceph.conf").count("10.77.0.1\n") == 2
    assert "vms" in query(node, "ceph osd pool ls")


@long
def test_pool_is_changed_and_destroyed_with_its_storage(node):
    run(node, "pveceph pool create spare --pg_num 2 --add_storages 1")
    assert "already exists" in refused(node, "pveceph pool create spare")
    assert "must not begin with '-'" in refused(node, f"pvesh create {API}/pool --name=-h")
    run(node, "pveceph pool set spare --target_size 1.5G --pg_autoscale_mode off")
    pool = query(node, "pveceph pool get spare --verbose 1")
    assert (pool["target_size"], pool["pg_autoscale_mode"]) == (str(3 << 29), "off")
    assert pool["application_list"] == ["rbd"]
    assert "still in use by storage 'spare'" in refused(node, "pveceph pool destroy spare")
    run(node, "pveceph pool destroy spare --remove_storages 1")
    assert "spare" not in node.read_file("/etc/pve/storage.cfg")
    assert "spare" not in query(node, "ceph osd pool ls")


@long
def test_settings_rules_and_safety_are_readable(node):
    assert "mon_host" in query(node, f"pvesh get {API}/cfg/raw")
    settings = {row["name"]: row["value"] for row in query(node, f"pvesh get {API}/cfg/db")}
    assert settings["auth_allow_insecure_global_id_reclaim"] == "false"
    assert query(node, f"pvesh get {API}/rules") == [{"name": "replicated_rule"}]
    wait_clean(node)
    safety = query(node, f"pvesh get {API}/cmd-safety --service osd --id 0 --action stop")
    assert (safety["safe"], "unsafe to stop" in safety["status"]) == (0, True)
    run(node, "pveceph osd scrub 0 --deep 1")


@long
def test_only_copy_of_data_is_not_destroyed(node):
    wait_clean(node)
    run(node, "pveceph stop --service osd.0")
    run(node, "pveceph osd out 0")
    assert "may hold the only copy" in refused(node, "pveceph osd destroy 0 --cleanup 1")
    run(node, "pveceph osd in 0")
    run(node, "pveceph start")
    wait_clean(node)


@long
def test_osd_with_the_only_current_copy_is_kept_until_its_peer_has_recovered(node):
    def groups():
        return query(node, "ceph pg ls-by-pool pair")["pg_stats"]

    run(node, "ceph osd crush rule create-replicated first default osd fast")
    run(node, "ceph osd crush rule create-replicated both default osd")
    for pool in query(node, "ceph osd pool ls"):
        run(node, f"ceph osd pool set {pool} crush_rule first")
    run(node, "truncate -s 2G /srv/second.img")
    run(node, "pveceph osd create /srv/second.img")
    options = "--pg_num 4 --pg_autoscale_mode off --size 2 --min_size 1 --crush_rule both"
    run(node, f"pveceph pool create pair {options}")
    wait_clean(node)
    run(node, "pveceph stop --service osd.0")
    run(node, "rados -p pair put newest /etc/hostname")
    run(node, "ceph osd set norecover")
    run(node, "pveceph start --service osd.0")
    wait_until(node, "peering", lambda: any("recover" in group["state"] for group in groups()))
    run(node, "pveceph osd out 1")
    run(node, "pveceph stop --service osd.1")
    wait_until(node, "the loss", lambda: any(group["stat_sum"]["num_objects_unfound"] for group in groups()))
    assert "may hold the only copy" in refused(node, "pveceph osd destroy 1 --cleanup 1")

    run(node, "ceph osd unset norecover")
    run(node, "pveceph osd in 1")
    run(node, "pveceph start --service osd.1")
    wait_clean(node)
    run(node, "pveceph osd out 1")
    run(node, "pveceph stop --service osd.1")
    assert "full number of copies" in run(node, "pveceph osd destroy 1 --cleanup 1")
    assert run(node, "rados -p pair get newest -") == node.read_file("/etc/hostname")
    run(node, "pveceph pool destroy pair --force 1")


@long
def test_monitors_are_found_without_mon_host(node):
    conf, keys = node.read_file("/etc/pve/ceph.conf"), node.read_file("/etc/pve/priv/ceph.mon.keyring")
    bare = conf.replace("\tmon_host = 10.77.0.1\n", "").replace("[mon.n1]\n\tpublic_addr = 10.77.0.1\n", "")
    create = "pveceph mon create --monid second --mon-address"
    run(node, "ip address add 10.77.0.99/32 dev lo")
    try:
        node.write_file("/etc/pve/ceph.conf", f"{bare}[mon.n1]\nhost = n1\nmon addr = 10.77.0.1:6789\n")
        assert "quorum n1" in run(node, "pveceph status")
        assert "already in use" in refused(node, f"{create} 10.77.0.1")
        run(node, f"{create} 10.77.0.99")
        assert query(node, "ceph quorum_status")["quorum_names"] == ["n1", "second"]
        run(node, "pveceph mon destroy second")
        assert "vms" in query(node, "ceph osd pool ls")

        node.write_file("/etc/pve/ceph.conf", bare)
        assert "names no monitor, but mon.n1 exists" in refused(node, f"{create} 10.77.0.99")
        assert "CEPH_UNREACHABLE" in troubles(node)
        assert node.read_file("/etc/pve/priv/ceph.mon.keyring") == keys
    finally:
        node.write_file("/etc/pve/ceph.conf", conf)
        run(node, "ip address del 10.77.0.99/32 dev lo")


@long
def test_hanging_monitor_does_not_hang_doctor_or_status(node):
    node.systemctl("kill", "--signal=STOP", "ceph-mon@n1")
    try:
        assert "CEPH_UNREACHABLE" in troubles(node)
        assert "unable to query Ceph's status" in refused(node, "pveceph status")
    finally:
        node.systemctl("kill", "--signal=CONT", "ceph-mon@n1")


@long
def test_pool_with_any_data_is_destroyed_only_by_force(node):
    destroy = "pveceph pool destroy bulk"
    run(node, "pveceph pool create bulk --pg_num 1")
    run(node, "rbd create --size 4M --data-pool bulk vms/elsewhere")
    assert "such as that of 'vms/elsewhere'" in refused(node, destroy)
    run(node, "rbd trash mv vms/elsewhere")
    assert "'vms/elsewhere' in RBD's trash" in refused(node, destroy)
    run(node, "rbd trash purge vms")
    run(node, "rbd create --size 4M bulk/old")
    run(node, "rbd trash mv bulk/old")
    assert "'bulk/old' in RBD's trash" in refused(node, destroy)
    run(node, "rbd trash purge bulk")
    run(node, "rados -p bulk -N bucket put object /etc/hostname")
    assert "it holds 1 objects" in refused(node, destroy)
    run(node, "rados -p bulk -N bucket rm object")
    run(node, destroy)


@long
def test_second_storage_on_a_pool_offers_no_disk_as_unused(node):
    run(node, "mkdir -p /etc/pve/nodes/n1/qemu-server")
    node.write_file("/etc/pve/nodes/n1/qemu-server/200.conf", "scsi0: vms:vm-200-disk-0,size=4M\n")
    run(node, "pvesm alloc vms 200 vm-200-disk-0 4M")
    external = "--monhost 10.77.0.1 --keyring /etc/pve/priv/ceph.client.admin.keyring"
    for name, options in (("kernel", "--krbd 1"), ("external", external)):
        assert "in the same place as 'vms'" in run(node, f"pvesm add rbd {name} --pool vms {options}")
        assert "is disk 'scsi0'" in refused(node, f"pvesm free {name}:vm-200-disk-0")
    assert "unused" not in run(node, "qm rescan --vmid 200") + run(node, "qm config 200")
    run(node, "qm destroy 200")
    for name in ("kernel", "external"):
        run(node, f"pvesm remove {name}")


@long
def test_pool_at_its_quota_is_full_and_keeps_its_guest(node, allow_warnings):
    allow_warnings("end task UPID:n1:.*:(qmdestroy|imgdel)")
    run(node, "pveceph pool create small --pg_num 1 --add_storages 1")
    run(node, "mkdir -p /etc/pve/nodes/n1/qemu-server")
    node.write_file("/etc/pve/nodes/n1/qemu-server/201.conf", "scsi0: small:vm-201-disk-0\n")
    run(node, "sh -ec 'head -c 12M /dev/urandom | rbd import - small/vm-201-disk-0'")
    run(node, "ceph osd pool set-quota small max_bytes 8M")
    wait_until(node, "the pool to be full", lambda: "full" in run(node, "ceph osd pool ls detail"))
    assert run(node, "pvesm status --storage small").split()[-2:] == ["0", "100.00%"]
    assert "'ceph osd pool set-quota'" in refused(node, "qm destroy 201")
    assert "small:vm-201-disk-0" in run(node, "qm config 201")
    run(node, "ceph osd pool set-quota small max_bytes 0")
    wait_until(node, "the pool to have room", lambda: "full" not in run(node, "ceph osd pool ls detail"))
    run(node, "qm destroy 201")
    run(node, "pveceph pool destroy small --remove_storages 1")


@long
def test_storage_is_inactive_without_its_osds(node):
    run(node, "pveceph stop --service osd")
    try:
        assert "its OSDs did not respond" in run(node, "pvesm status")
    finally:
        run(node, "pveceph start --service osd")
        wait_clean(node)
    assert "active" in run(node, "pvesm status --storage vms").split()


@long
def test_manager_and_crash_reports_work_as_the_user_ceph(node):
    def manager():
        return query(node, "ceph mgr dump")["active_gid"], run(node, "systemctl show -p MainPID ceph-mgr@n1")

    gid, process = manager()
    run(node, "ceph mgr module enable iostat")
    wait_until(node, "the manager to execute itself again", lambda: manager()[0] not in (0, gid))
    assert manager()[1] == process

    time = "2026-01-02T03:04:05.000006Z"
    crash = f"{time}_00000000-0000-0000-0000-000000000001"
    report = {"crash_id": crash, "timestamp": time, "entity_name": "osd.0", "utsname_hostname": "n1"}
    run(node, f"install -d -o ceph -g ceph /var/lib/ceph/crash/{crash}")
    node.write_file(f"/var/lib/ceph/crash/{crash}/meta", json.dumps(report))
    run(node, f"sh -ec 'cd /var/lib/ceph/crash/{crash}; touch done; chown ceph: *'")
    node.systemctl("restart", "ceph-crash")
    wait_until(node, "the crash to be reported", lambda: crash in run(node, "ceph crash ls"))
    run(node, f"ceph crash rm {crash}")
