"""Backups of running containers without storage snapshots, a full target, and a killed worker."""

import json

import pytest

from lab.cluster import wait_mounted
from tests.lab.containers.support_running_containers import Ct, prepare_node

long = pytest.mark.long
DUMP = "/var/lib/vz/dump"
DESCRIBE = """
cd /proc/$(lxc-info -n $0 -pH)/root
stat -c '%n %u:%g %a %h %s' srv/samples/* data/file; getfattr -hd -m - -e hex srv/samples/*; cat data/file
"""


@pytest.fixture(scope="module")
def node(laboratories):
    with laboratories.lab(nodes=1) as lab:
        wait_mounted(lab.node("n1"))
        prepare_node(lab.node("n1"))
        sh(lab.node("n1"), "pvesm set local --content rootdir,vztmpl,backup")
        yield lab.node("n1")


def sh(node, script, *arguments, check=True):
    result = node.run(["sh", "-ec", script, *map(str, arguments)], check=check, timeout=300)
    return result.stdout + result.stderr


@pytest.fixture
def ct(node):
    ct = Ct(node, 100)
    yield ct
    assert "lock" not in ct.config()
    places = f"{DUMP} /run/pve/lxc-trees /var/lib/vzdump"
    assert sh(node, f"find {places} -name '*.dat' -o -name '*.tmp' -o -name '100[.-]*'") == ""
    sh(node, f"for id in 100 101; do pct destroy $id --force 1 || true; done; rm -rf {DUMP}/*")
    assert ct.leftovers() == []


def start(ct):
    ct.create("--mp0", "local:0.05,mp=/data,backup=1", "--start", "1")
    ct.sh("echo saved > /data/file; chown 7:8 /data/file; touch /tmp/scratch")


@pytest.mark.parametrize("mode", ["suspend", pytest.param("stop", marks=long)])
def test_running_container_is_restored_with_owners_acls_and_attributes(node, ct, mode):
    start(ct)
    init = ct.init()
    log = sh(node, f"vzdump 100 --compress zstd --mode {'stop' if mode == 'stop' else 'snapshot'}")
    assert f"INFO: backup mode: {mode}\n" in log
    assert (ct.init() == init) == (mode != "stop")
    assert ct.sh("cat /data/file") == "saved"
    sh(
        node,
        f"cat {DUMP}/*.zst | pct restore 101 - --start 1"
        if mode == "stop"
        else f"pct restore 101 {DUMP}/*.zst --start 1",
    )
    restored = sh(node, DESCRIBE, 101)
    assert restored == sh(node, DESCRIBE, 100)
    for attribute in (
        "data/file 100007:100008",
        "system.posix_acl_access",
        "user.origin",
        "security.capability",
    ):
        assert attribute in restored
    assert "scratch" not in Ct(node, 101).sh("ls /tmp")


def test_killed_restore_leaves_no_partial_root_in_the_place_of_a_lost_one(node, ct):
    start(ct)
    lost = sh(node, r"pvesm path $(pct config 100 | sed -n 's/^rootfs: \([^,]*\).*/\1/p')").strip()
    sh(node, f"pct stop 100; vzdump 100; rm {lost}")
    sh(node, f"pct restore 100 {DUMP}/*.tar --force 1 --bwlimit 16 >/dev/null 2>&1 &")
    ct.wait(lambda: sh(node, "find /run/pve/lxc-trees -path '*/100-*/*'"), "the mounted volumes")
    (task,) = json.loads(sh(node, "pvesh get /nodes/n1/tasks --source active --output-format json"))
    sh(node, f"kill -KILL {task['pid']}; flock /run/lock/lxc/pve-config-100.lock true")
    assert sh(node, "test -e $0 || echo missing", lost) == "missing\n"
    sh(node, f"pct restore 100 {DUMP}/*.tar --force 1 --start 1")
    assert ct.sh("cat /data/file") == "saved"
    assert "unused" not in ct.config()
    sh(node, "pct rescan --vmid 100")
    for key in [key for key in ct.config() if key.startswith("unused")]:  # left by the killed restore
        ct.pct("set", "--delete", key)


def test_full_target_and_killed_worker_leave_the_container_running_and_old_backups_alone(node, ct):
    start(ct)
    old = "/small/vzdump-lxc-100-2020_01_01-00_00_00.tar"
    sh(node, f"mkdir /small; mount -t tmpfs -o size=256k small /small; touch {old}")
    log = sh(node, "! vzdump 100 --mode stop --dumpdir /small --prune-backups keep-last=1")
    assert "No space left on device" in log
    assert sh(node, "ls /small/*.tar /small/*.dat 2>/dev/null || true").split() == [old]
    assert ct.sh("cat /data/file") == "saved"

    sh(node, "pvesh create /nodes/n1/vzdump --vmid 100 --mode stop --bwlimit 1 >/dev/null 2>&1 &")
    ct.wait(lambda: ".dat" in sh(node, f"ls {DUMP}"), "the partial archive")
    worker = int(node.read_file("/var/run/vzdump.pid").split(":")[2], 16)
    sh(node, f"kill -KILL {worker}; flock /var/run/vzdump.lock true")
    assert ct.sh("cat /data/file") == "saved"
    assert "the backup was interrupted" in sh(
        node, "pvesh get /cluster/backup-info/guests --output-format json"
    )


@long
def test_stop_option_ends_the_running_backup(node, ct):
    start(ct)
    sh(node, "vzdump 100 --mode stop --bwlimit 1 >/root/log 2>&1 &")
    ct.wait(lambda: ".dat" in sh(node, f"ls {DUMP}"), "the partial archive")
    sh(node, "vzdump --stop")
    ct.wait(lambda: "interrupted by signal" in node.read_file("/root/log"), "the error")
    assert ct.sh("cat /data/file") == "saved"
