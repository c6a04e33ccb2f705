"""A restore test boots a backup in isolation, tells the truth about it, and leaves nothing behind."""

import json

import pytest

from lab import wait_for
from lab.cluster import wait_mounted
from tests.lab.containers.support_running_containers import Ct
from tests.lab.guide import PAGES, perform, read_guide
from tests.lab.ha.support_health import findings, limited_api, protection, sh, wait_findings
from tests.lab.restic.support_restic import (
    FAILED_TASKS,
    PACKAGES,
    backups,
    bootable_vm,
    finish,
    prepare_restic_node,
    start_in_background,
)

long = pytest.mark.long
pytestmark = pytest.mark.timeout(1200)

COPY = 999990000
LEFTOVERS = f"""set +e
ls -d /etc/pve/local/*/{COPY}.conf /etc/pve/local/restore-test.json /etc/pve/firewall/{COPY}.fw \
    /var/lib/vz/images/{COPY}/* 2>/dev/null; pgrep -af '{COPY}[.]pid|[p]ve-container run {COPY}'; :"""


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.lab(nodes=1, packages=PACKAGES) as lab:
        prepare_restic_node(lab.node("n1"))
        yield lab


@pytest.fixture
def node(lab):
    return lab.node("n1")


@pytest.fixture(autouse=True)
def expected(allow_warnings):
    allow_warnings(FAILED_TASKS)


def back_up(node, vmid, storage="repo"):
    sh(node, f"vzdump {vmid} --storage {storage} --compress zstd")
    return max(volid for volid in backups(node, storage, vmid) if ":backup/" in volid)


def result(node, vmid):
    return json.loads(sh(node, f"pvesh get /nodes/n1/vzdump/restore-test/{vmid} --output-format json"))


@pytest.mark.parametrize(("vmid", "storage"), [(100, "repo"), pytest.param(101, "local", marks=long)])
def test_vm_boots_without_anything_of_the_node(node, vmid, storage):
    bootable_vm(node, vmid, "--net0 virtio,bridge=vmbr0 --onboot 1 --protection 1 --ide2 none,media=cdrom")
    sh(node, f"qm set {vmid} --args '-trace enable=none,file=/root/escaped' --ide0 local:cloudinit")
    sh(node, f"pvesh set /nodes/n1/qemu/{vmid}/firewall/options --enable 1")
    volid = back_up(node, vmid, storage)
    start_in_background(node, f"pvesm test-restore {volid}", "starting it with 64 MiB")
    config = sh(node, f"cat /etc/pve/qemu-server/{COPY}.conf")
    assert "lock: restore-test" in config
    assert not {"net0", "args", "onboot", "protection", "ide2"} & {
        row.split(":")[0] for row in config.split()
    }
    assert f"VM {COPY}" not in sh(node, f"vzdump --all --exclude {vmid} --storage local")
    assert "EXIT 0" in finish(node)
    assert not sh(node, LEFTOVERS + "; ! ls /root/escaped 2>/dev/null")
    assert result(node, vmid).items() >= {"passed": 1, "volid": volid, "screenshot": 1}.items()
    assert ", restore-tested at " in protection(node, vmid)["backup"]["text"]
    assert "PNG" in sh(node, f"head -c4 /var/lib/pve-manager/restore-tests/{vmid}.png | tail -c3")
    sh(node, f"qm set {vmid} --protection 0; qm destroy {vmid}")
    assert not sh(node, f"find /etc/pve/backup-status /var/lib/pve-manager/restore-tests -name '{vmid}.*'")


@long
@pytest.mark.parametrize(("vmid", "storage"), [(200, "repo"), (201, "local")])
def test_privileged_container_is_tested_unprivileged_and_without_its_mounts(node, vmid, storage):
    options = "--unprivileged 0 --mp0 /srv,mp=/host --mp1 local:0.05,mp=/data,backup=1 --start 1"
    ct = Ct(node, vmid).create(*options.split(), "--net0", "name=eth0,bridge=vmbr0")
    sh(node, f"cd /proc/{ct.init()}/root; mknod device c 1 3; echo saved > data/file; cd; pct stop {vmid}")
    start_in_background(node, f"pvesm test-restore {back_up(node, vmid, storage)}", "starting it")
    copy = Ct(node, COPY)
    copy.wait(copy.init, "the copy's init")
    assert copy.sh("cat /data/file; ls /sys/class/net; ls /host || :").split() == ["saved", "lo"]
    assert copy.sh("cat /proc/self/uid_map").split()[1] == "100000"
    assert "its init kept running" in (log := finish(node)), log
    assert not sh(node, LEFTOVERS)


@long
def test_scheduled_test_finds_guests_that_do_not_boot_until_a_backup_does(node):
    sh(node, "qm create 300 --kvm 0 --memory 64 --virtio0 local:0.01")
    Ct(node, 301).create("--entrypoint", "/bin/true")
    bootable_vm(node, 302, "--agent 1")
    sh(node, "vzdump 300 301 302 --storage repo")
    job = "--schedule 2099-01-01 --storage repo --vmid 300,301,302 --restore-test-timeout 20"
    sh(node, f"pvesh create /cluster/backup --id tested {job} --restore-test minutely")
    wait_for(
        lambda: all(result(node, vmid) for vmid in (300, 301, 302)), timeout=400, period=5, what="results"
    )
    sh(node, "pvesh set /cluster/backup/tested --restore-test 2099-01-01")
    found = wait_findings(node, *(f"RESTORE_TEST_FAILED guest/{vmid}" for vmid in (300, 301, 302)))
    for vmid, cause in ((300, "wrote nothing"), (301, "init exited"), (302, "agent did not respond")):
        assert cause in str(found[f"RESTORE_TEST_FAILED guest/{vmid}"])
    sh(node, "qm set 302 --agent 0")
    volid = back_up(node, 302)
    assert protection(node, 302)["backup"]["state"] == "warning"
    sh(node, f"pvesm test-restore {volid}")
    assert protection(node, 302)["backup"]["state"] == "ok"
    sh(node, "pvesh delete /cluster/backup/tested")


@long
@pytest.mark.parametrize(("vmid", "victim"), [(400, "worker"), (401, "node")])
def test_interrupted_test_is_removed_and_does_not_count(node, vmid, victim):
    bootable_vm(node, vmid)
    start_in_background(node, f"pvesm test-restore {back_up(node, vmid)}", "starting it")
    wait_for(lambda: ".pid" in sh(node, LEFTOVERS), timeout=60, what="its QEMU")
    if victim == "node":
        sh(node, "sync")
        node.power_cut()
        node.power_on()
        wait_mounted(node)
    else:
        tasks = json.loads(sh(node, "pvenode task list --source active --output-format json"))
        sh(node, f"kill -9 {next(task['pid'] for task in tasks if task['type'] == 'restoretest')}")
    wait_for(lambda: not sh(node, LEFTOVERS), timeout=180, period=2, what="the cleanup")
    assert result(node, vmid).items() >= {"passed": 0, "text": "the test was interrupted"}.items()


@long
def test_copy_never_fills_its_storage_and_needs_privileges(node):
    sh(node, "mkdir /srv/small; mount -t tmpfs -o size=16M none /srv/small")
    sh(node, "pvesm add dir small --path /srv/small --content images")
    bootable_vm(node, 500)
    sh(node, "qm resize 500 virtio0 1G")
    sparse = back_up(node, 500, "local")
    assert "measuring" in sh(node, f"pvesm test-restore {sparse} --storage small")
    sh(node, "dd if=/dev/urandom of=$(ls /var/lib/vz/images/500/*) bs=1M count=20 seek=1 conv=notrunc")
    for storage in ("local", "repo"):
        refusal = sh(node, f"pvesm test-restore {back_up(node, 500, storage)} --storage small", fails=True)
        assert "can spare only" in refusal
    assert "not recorded" in sh(node, f"pvesm test-restore {sparse} --storage small")
    assert not result(node, 500)["passed"]

    api = limited_api(node, "eve@pve", PVEVMUser="/vms/500", PVEDatastoreUser="/storage/local")
    assert api("POST", "/nodes/n1/vzdump/restore-test", volume=sparse) == 403
    sh(node, "pveum acl modify /vms/500 --users eve@pve --roles PVEVMAdmin")
    assert api("POST", "/nodes/n1/vzdump/restore-test", volume=sparse, storage="small") == 403
    assert api("GET", "/nodes/n1/vzdump/restore-test/300/screenshot") == 403
    assert "small" not in str(findings(node))
    sh(node, "pvesm remove small")


@long
def test_guide(lab, node):
    bootable_vm(node, 600)
    list(perform(lab, read_guide(PAGES / "restore-tests.md")))
    assert "restore-test sun 06:00" in node.read_file("/etc/pve/jobs.cfg")
