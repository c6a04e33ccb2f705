"""``ha-manager protect`` on three nodes, and the findings when what it has set up breaks. In order."""

import re

import pytest

from lab import wait_for
from lab.cluster import wait_writable
from lab.guests.checking_vm import PYTHON
from lab.guests.ha import FAILOVER_SECONDS, HaCluster
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.lab.ha.support_health import findings, limited_api, protection, sh, wait_findings

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

VM = "--kvm 0 --memory 32 --vga none --freeze 1"
FILES = "cd /etc/pve; cat ha/resources.cfg ha/rules.cfg replication.cfg jobs.cfg protection/* 2>&1 || true"
MTA = "#!/bin/sh\ntest ! -e /root/refuse && cat >> /mnt/shared/mail\n"
BRIDGE = "ip link add vmbr0 type bridge"


@pytest.fixture(scope="module")
def nodes(laboratories, tmp_path_factory):
    """VM 100 has a local disk and a NIC, VM 101 a shared disk. Only n1 and n2 have the bridge."""
    with laboratories.cluster(nodes=3, token=None) as lab:
        HaCluster(lab, tmp_path_factory.mktemp("protect"))
        n1, n2, _ = lab.nodes
        sh(n2, BRIDGE)
        sh(n1, f"{BRIDGE}; pvesm set shared --content images,backup")
        sh(n1, f"qm create 100 {VM} --scsi0 local:0.01,format=qcow2 --net0 virtio,bridge=vmbr0; qm start 100")
        sh(n1, f"qm create 101 {VM} --scsi0 shared:0.01; qm start 101")
        wait_findings(n1, only=True)
        yield lab.nodes


@pytest.fixture(autouse=True)
def expected(allow_warnings):
    allow_warnings(
        f"{NODE_FAILURE}|could not notify via|space of storage|replication job error|:vzdump:|read-only"
    )


def mails(node):
    return sh(node, "touch /mnt/shared/mail; python3 -m quopri -d /mnt/shared/mail")


def test_all_blockers_are_reported_at_once_and_nothing_changes(nodes):
    n1, before = nodes[0], sh(nodes[0], FILES)
    sh(n1, "qm create 102 --memory 999000 --usb0 host=1-2 --scsi0 local:9000 --scsi1 local:1,replicate=0")
    refusal = sh(n1, "ha-manager protect 100 101 102 999 --nodes n3,n9 --backup nowhere", fails=True)
    for blocker in (
        "guest 999 does not exist",
        "no node 'n9'",
        "vm:100: cannot start on n3: 'net0': bridge 'vmbr0' does not exist",
        "'nowhere' is no storage for backups",
        "vm:102: scsi1 has replicate=0",
        "uses local devices: usb0",
        "of memory; n3 would have",
        "TiB on 'local'; n3 has",
    ):
        assert blocker in refusal
    assert sh(n1, FILES) == before
    sh(n1, "qm destroy 102")


def test_protect_waits_for_the_first_report_of_a_node(nodes):
    n1, n2, _ = nodes
    forget = "from quorate.node.host import Host; Host().cfs.status_set('kv/health-facts', b'')"
    sh(n2, f'systemctl stop pve-health; {PYTHON} -c "{forget}"')
    command = "ha-manager protect 100 --nodes n2 --dry-run"
    assert "n2 has not reported" in sh(n1, command, fails=True)
    sh(n2, "systemctl start pve-health")
    assert "create replication job" in sh(n1, command)


def test_protect_from_another_node_makes_guests_green_and_is_idempotent(nodes):
    n1, _, n3 = nodes
    command = "ha-manager protect 100 vm:101 --max-loss 40s --backup shared"
    assert "create replication job 100-0 to n2" in sh(n3, f"{command} --dry-run")
    print(sh(n3, command))
    replicated, shared = protection(n3, 100), protection(n3, 101)
    assert replicated["failover"].items() >= {"state": "ok", "target": "n2", "max-loss": 40}.items()
    assert shared["failover"].items() >= {"state": "ok", "loss": 0}.items()
    assert shared["backup"].items() >= {"state": "ok", "place": "shared"}.items()
    before = sh(n1, FILES)
    assert before.count("vzdump:") == before.count("local: ") == 1
    assert "nothing to change" in sh(n1, command)
    assert sh(n1, FILES) == before
    sh(n1, "ha-manager protect 101 --nodes n3")
    assert protection(n1, 101)["failover"]["target"] == "n3"
    sh(n1, "qm set 101 --scsi1 shared:0.01")
    assert "without scsi1" in protection(n1, 101)["backup"]["text"]
    assert "back it up to 'shared' now" in sh(n1, "ha-manager protect 101 --backup shared")


def test_replica_beyond_the_limit_of_protect_keeps_the_guest_down(nodes):
    n1 = nodes[0]
    sh(n1, "systemctl stop pvescheduler")
    try:
        wait_for(
            lambda: "limit of 40 s" in protection(n1, 100)["failover"]["text"],
            timeout=120,
            period=5,
            what="the hold",
        )
        assert protection(n1, 100)["failover"]["state"] == "error"
    finally:  # the other tests keep the job from running for longer than that
        sh(n1, "pvesr update 100-0 --delete max_loss; pvesr run --id 100-0; systemctl start pvescheduler")


def test_answer_follows_the_start_check_of_the_target(nodes):
    n1, _, n3 = nodes
    snippet = "/var/lib/vz/snippets/u.yml"

    def answer():
        sh(n1, "pvecm health --refresh || true")
        return "{state}: {text}".format(**protection(n1, 101)["failover"])

    sh(n1, f"install -D /dev/null {snippet}; cp /etc/pve/qemu-server/101.conf /root")
    lines = "ide2: shared:101/vm-101-cloudinit.raw,media=cdrom\ncicustom: user=local:snippets/u.yml"
    sh(n1, f"echo '{lines}\n[PENDING]\ncores: 1024' >> /etc/pve/qemu-server/101.conf")
    try:
        assert re.match(r"error: HA would choose n3, where it cannot start: .*u\.yml", answer())
        sh(n3, f"install -D /dev/null {snippet}; mount -o remount,bind,ro /mnt/shared")
        assert re.match(r"(?i)error: .*read-only", answer())
        sh(n3, "systemctl restart pvestatd")  # a bind mount's flags do not reach its mount namespace
        wait_findings(n1, "STORAGE_READ_ONLY storage/n3/shared")
        sh(n3, "mount -o remount,bind,rw /mnt/shared; systemctl restart pvestatd")
        assert re.match(r"ok: restarts on n3.*without the pending changes: MAX", answer())
    finally:
        sh(n3, "mount -o remount,bind,rw /mnt/shared; systemctl restart pvestatd")
        sh(n1, "cp /root/101.conf /etc/pve/qemu-server; pvecm health --refresh || true")


def test_snapshot_that_cannot_travel_and_a_target_in_maintenance_are_named(nodes):
    n1 = nodes[0]
    sh(n1, "qm snapshot 100 before")
    assert "its snapshots" in protection(n1, 100)["failover"]["text"]
    assert "snapshot" in sh(n1, "qm migrate 100 n2 --online", fails=True)
    sh(n1, "qm delsnapshot 100 before; ha-manager crm-command node-maintenance enable n2 --wait")
    try:
        assert "n2 is in maintenance" in protection(n1, 100)["failover"]["text"]
    finally:
        sh(n1, "ha-manager crm-command node-maintenance disable n2 --wait")


def test_outdated_replica_of_a_living_guest_calls_for_a_run(nodes):
    n1, mark = nodes[0], "/etc/pve/replica-marks/100.rollback"
    sh(n1, f"mkdir -p $(dirname {mark}); date -d 1hour +%s > {mark}")
    try:
        text = protection(n1, 100)["failover"]["text"]
    finally:
        sh(n1, f"rm {mark}")
    assert "older than its last rollback; 'pvesr schedule-now 100-0' updates it" in text
    assert "accept-loss" not in text


def test_replica_that_was_deleted_by_hand_is_reported_until_a_run_replaces_it(nodes):
    n1, n2, _ = nodes
    refresh = "pvecm health --refresh || true"
    sh(n1, "systemctl stop pvescheduler")
    try:
        sh(n1, "pvesr run --id 100-0")
        sh(n2, f"rm /var/lib/vz/images/100/vm-100-disk-0.qcow2; {refresh}")
        found = wait_findings(n1, "REPLICA_MISSING guest/100", "GUEST_UNPROTECTED guest/100")
        assert "vm-100-disk-0.qcow2' does not exist" in found["GUEST_UNPROTECTED guest/100"]["evidence"]
        sh(n1, f"pvesr run --id 100-0; {refresh}")
    finally:
        sh(n1, "systemctl start pvescheduler")
    wait_for(
        lambda: not any(key.endswith("guest/100") for key in findings(n1)),
        timeout=120,
        period=3,
        what="the end of the findings",
    )


def test_cluster_that_can_notify_nobody_has_a_finding(nodes):
    n1, n2, _ = nodes
    assert (
        "sendmail is missing"
        in wait_findings(n1, "NOTIFY_NOBODY cluster")["NOTIFY_NOBODY cluster"]["evidence"]
    )
    for node in nodes:
        node.write_file("/usr/sbin/sendmail", MTA)
        sh(node, "chmod +x /usr/sbin/sendmail")
    sh(n2, "pveum user modify root@pam --email admin@example.org; touch /root/refuse")
    test = "pvesh create /cluster/notifications/targets/mail-to-root/test --node"
    sh(n1, f"{test} n1; ! {test} n2")
    wait_findings(n1, "NOTIFY_FAILED target/mail-to-root")
    sh(n2, f"rm /root/refuse; {test} n2")
    wait_findings(n1, only=True)
    assert "2 guests: 2 protected" in sh(n1, "pvecm health || true")


def test_lasting_faults_become_findings_are_notified_once_and_clear(nodes):
    n1, n2, n3 = nodes
    sh(n1, "systemctl stop pvescheduler; mkdir /root/away; mv /mnt/shared/dump/*-101-* /root/away")
    sh(n2, "mv /run/pvedaemon/api.sock /run/pvedaemon/moved")  # its unit stays active
    sh(n3, "systemctl kill --signal STOP pve-health")
    sh(n1, "kill $(pgrep -ox pve-commands)")
    keys = ["FAILOVER_DEGRADED guest/100", "BACKUP_UNAVAILABLE guest/101", "SERVICE_DOWN node/n2"]
    keys += ["NODE_SILENT node/n3", "SERVICE_DOWN node/n1", "SLOW_COMMANDS node/n1"]
    before = wait_findings(n2, *keys)
    assert "does not run while pvescheduler is stopped" in protection(n2, 100)["failover"]["text"]
    assert "pvescheduler is stopped on n1" in protection(n2, 100)["backup"]["text"]
    assert n2.run(["pvecm", "health"], check=False).returncode == 2
    assert "quorate_health_status 2" in sh(n2, "pvesh get /nodes/n2/metrics")
    record = "cat /etc/pve/health-notified.json || true"
    wait_for(
        lambda: all(key in sh(n1, record) for key in keys), timeout=120, period=3, what="the notifications"
    )

    sh(n3, "systemctl kill --signal CONT pve-health")
    sh(n1, "systemctl restart pve-health; pvecm health --refresh || true")
    assert findings(n1)[keys[0]]["since"] == before[keys[0]]["since"]
    sh(n1, "systemctl start pvescheduler; systemctl reload pvedaemon; mv /root/away/* /mnt/shared/dump")
    sh(n2, "mv /run/pvedaemon/moved /run/pvedaemon/api.sock; pvecm health --refresh || true")
    wait_findings(n1, only=True)
    # Each mail has its text twice: plain, and as HTML
    wait_for(
        lambda: all(mails(n1).count(key) == 4 for key in keys),
        timeout=180,
        period=3,
        what="one notice of each start and end",
        seen=lambda: mails(n1),
    )


def test_limited_user_sees_only_their_guest(nodes):
    n1, n2, _ = nodes
    sh(n2, "ip link delete vmbr0; pvesm add dir usb --path /mnt/usb --is_mountpoint 1 --nodes n3")
    wait_findings(n1, "GUEST_UNPROTECTED guest/100", "STORAGE_INACTIVE storage/n3/usb")
    api = limited_api(n1, "eve@pve", PVEVMAdmin="/vms/100")
    health = api("GET", "/cluster/health")
    assert [each["subject"] for each in health["findings"]] == ["guest/100"]
    assert (health["partial"], health["guests"]["total"]) == (1, 1)
    (row,) = api("GET", "/cluster/protection")
    assert "bridge 'vmbr0' does not exist on node 'n2'" in row["failover"]["text"]
    assert api("GET", "/cluster/protection/100") == row
    sh(n2, f"{BRIDGE}; pvesm remove usb")


def test_operator_needs_the_privileges_of_each_step(nodes):
    api = limited_api(nodes[0], "op@pve", Administrator="/", PVEVMAdmin="/vms/101")
    assert api("GET", "/cluster/ha/protect", vmids="101")["steps"] == []
    assert api("POST", "/cluster/ha/protect", vmids="100,101") == 403
    assert api("POST", "/cluster/ha/protect", vmids="101", backup="shared") == 403
    assert api("POST", "/cluster/ha/unprotect", vmids="101") == 403  # it would change the backup job
    assert "vm: 101" in sh(nodes[0], FILES)


def test_mute_expires_and_is_not_inherited_by_the_next_guest(nodes):
    api, n1 = limited_api(nodes[0], "admin@pve", Administrator="/"), nodes[0]
    sh(n1, "qm create 103")
    for subject, until in (("guest/100", "2s"), ("guest/101", "1d"), ("guest/103", "1d")):
        assert (
            api("POST", "/cluster/health/mutes", code="BACKUP_NONE", subject=subject, reason="x", until=until)
            is None
        )
    sh(n1, "qm destroy 103; sleep 2")
    assert [each["subject"] for each in api("GET", "/cluster/health/mutes")] == ["guest/101"]
    assert api("DELETE", "/cluster/health/mutes", code="BACKUP_NONE", subject="guest/101") is None
    assert api("POST", "/cluster/health/refresh") is None
    wait_findings(n1, only=True)


def test_unprotect_removes_only_what_protect_has_created(nodes):
    n1, n2, _ = nodes
    sh(n1, "pvesr create-local-job 100-7 n3")
    assert "job 100-7 was created separately, and stays" in sh(n1, "ha-manager unprotect 100 101")
    wait_for(lambda: "protect\n" not in sh(n1, FILES), timeout=120, period=2, what="the job's removal")
    assert "100-7" in sh(n1, FILES)
    assert "vm-100" not in sh(n2, "pvesm list local")
    assert sh(n1, "pvesm list shared --content backup").count("vzdump-qemu") == 3
    assert "stopped" not in sh(n1, "qm list")
    assert [protection(n1, 100)[key]["state"] for key in ("failover", "backup")] == ["none", "none"]


def test_guest_that_cannot_fail_over_gets_backups_alone(nodes):
    n1, command = nodes[0], "ha-manager protect 103 --backup shared"
    sh(n1, "qm create 103 --memory 32 --scsi0 local:0.01,replicate=0")
    assert "replicate=0" in sh(n1, command, fails=True)
    assert "excludes 'nodes'" in sh(n1, f"{command} --failover 0 --nodes n2", fails=True)
    assert "HA protects" not in sh(n1, f"{command} --failover 0")
    assert [protection(n1, 103)[key]["state"] for key in ("failover", "backup")] == ["none", "ok"]
    assert "no longer backed up" in sh(n1, "ha-manager unprotect 103; qm destroy 103")


def test_unprotect_keeps_the_replica_of_a_guest_whose_node_is_down(nodes):
    n1, n2, _ = nodes
    sh(n1, "ha-manager protect 100 --nodes n2 --max-loss 5m")
    n1.power_cut()
    wait_findings(n2, "NODE_OFFLINE node/n1")
    assert "may be the only copy" in sh(n2, "ha-manager unprotect 100", fails=True)
    assert "may be the only copy" in sh(n2, "pvesm free local:100/vm-100-disk-0.qcow2", fails=True)
    assert "unknown, because its node n1 is offline" in sh(n2, "ha-manager protection", fails=True)


def test_unprotect_after_a_failover_keeps_the_lost_writes(nodes):
    n1, n2, _ = nodes
    wait_for(lambda: "running" in sh(n2, "qm list"), timeout=FAILOVER_SECONDS, period=3, what="the recovery")
    job = sh(n2, "pvesr list | awk '$1 ~ /^100-/ && $1 != \"100-7\" {print $1}'").strip()
    sh(n2, f"pvesr disable {job}")
    assert f"replication job {job} is disabled" in protection(n2, 100)["failover"]["text"]
    sh(n2, "ha-manager unprotect 100")
    n1.power_on()
    wait_writable(n1)
    wait_for(lambda: "protect\n" not in sh(n2, FILES), timeout=400, period=3, what="the job's removal")
    assert "--vmid" in sh(n1, "pvesr rescue $(pvesr lost | grep -o 'local:100/[^ ]*')", fails=True)
