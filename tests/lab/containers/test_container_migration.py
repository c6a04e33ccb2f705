"""Containers are cloned, snapshotted, migrated and recovered on real nodes, with their files intact."""

import re

import pytest

from lab import wait_for
from lab.guests.debian_container import ensure_debian_template
from lab.guests.ha import FAILOVER_SECONDS, STORAGE, HaCluster
from lab.storage.btrfs import mount_btrfs
from tests.lab.containers.support_running_containers import Ct, prepare_node, upload_template
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.lab.replication.support_replication import wait_for_replica

long = pytest.mark.long
DEBIAN = "local:vztmpl/debian.tar.zst"
CANARIES = "/canary /srv/canary /var/tmp/canary"
"""On the node: a copy that mistook the node's root for a volume would delete them."""
NODE_STATE = f"stat -c '%n %u:%g %a' / /etc /usr {CANARIES}"
WRITER = "i=0; while :; do i=$((i+1)); echo $i >> /srv/log; sleep 0.05; done"
SAMPLES = "cd /srv/samples; stat -c '%n %u:%g %a %h %s' *; md5sum owned"
DEBIAN_SAMPLES = f"{SAMPLES}; getfacl -n *; getfattr -d -m - -e hex *; getcap *"
REFUSING_HOOK = '#!/bin/sh\n[ "$2 $(hostname)" != "pre-start n2" ]\n'


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(nodes=2, token=None) as lab:
        for node in lab.nodes:
            prepare_node(node)
            node.run(["touch", *CANARIES.split()])
        yield lab


@pytest.fixture
def ct(lab):
    """Container 100 of n1, not yet created. Afterwards the nodes' own files must be as they were."""
    before = [shell(node, NODE_STATE) for node in lab.nodes]
    yield Ct(lab.node("n1"), 100)
    assert [shell(node, NODE_STATE) for node in lab.nodes] == before
    for node in lab.nodes:
        for vmid in shell(node, "ls /etc/pve/local/lxc").replace(".conf", "").split():
            shell(
                node, f"pct stop {vmid} --skiplock 1 || true; pct unlock {vmid} || true; pct destroy {vmid}"
            )
        wait_for(lambda node=node: not leftovers(node), timeout=60, what="no record, volume or mount left")


def shell(node, script):
    return node.run(["sh", "-ec", script], timeout=300).stdout


def leftovers(node):
    places = "/var/lib/pve-manager/migrations /var/lib/vz/images /run/pve/lxc-volumes /run/pve/lxc-trees"
    return shell(node, f"find {places} -mindepth 1 2>/dev/null || true").split()


def migrate(ct, target, *options):
    """Return the log; ``ct`` follows the container."""
    log = ct.node.run(["pct", "migrate", str(ct.vmid), target.name, *options], timeout=900).stdout
    ct.node = target
    assert "lock:" not in ct.config()
    return log


def sent_bytes(log):
    return [int(count) for count in re.findall(r"sent (\d+) bytes", log)]


def test_restart_migration_sends_only_the_changes_after_the_shutdown(lab, ct):
    ct.create("--mp0", "local:0,mp=/data", "--start", "1")
    ct.sh("head -c 8388608 /dev/urandom > /srv/big")
    ct.sh(f"echo kept > /data/file; ({WRITER}) >/dev/null 2>&1 </dev/null &")
    shell(ct.node, r"printf '\n[pve:pending]\ntty: 1\n' >> /etc/pve/local/lxc/100.conf")
    check = f"{SAMPLES}; md5sum /srv/big /data/file"
    before = ct.sh(check)
    assert "--restart" in ct.refusal("migrate", "n2")
    ahead, shutdown, after = migrate(ct, lab.node("n2"), "--restart").partition("shutdown CT 100")
    assert (sum(sent_bytes(ahead)) > 8 << 20, bool(shutdown)) == (True, True)
    assert 0 < sum(sent_bytes(after)) < 1 << 20
    assert ct.sh(check) == before
    assert ("tty: 1" in ct.config(), "pending" in ct.config()) == (True, False)
    counted = ct.sh("cat /srv/log").split()
    assert counted == [str(number + 1) for number in range(len(counted))]
    assert leftovers(lab.node("n1")) == []


@long
def test_stopped_container_and_its_clone_move_with_all_their_volumes(lab, ct):
    ct.create("--mp0", "local:0,mp=/data", "--mp1", "local:0.02,mp=/old")
    ct.pct("set", "--delete", "mp1")
    shell(lab.node("n2"), "pvesm alloc local 100 vm-100-disk-0.raw 4M")
    ct.pct("clone", "101")
    assert "template: 1" in Ct(ct.node, 102).create("--template", "1").config()
    migrate(ct, lab.node("n2"))
    assert (
        len(set(re.findall(r"local:100/\S+?\.(?:raw|subvol)", ct.config())) - {"local:100/vm-100-disk-0.raw"})
        == 3
    )
    shell(ct.node, "pvesm free local:100/vm-100-disk-0.raw")
    clone = Ct(lab.node("n1"), 101)
    for each in (ct, clone):
        each.pct("start")
    assert ct.sh(SAMPLES) == clone.sh(SAMPLES)

    clone.pct("stop")
    assert "clones get a copy" in clone.pct("template").stdout  # the command follows its task
    assert "template: 1" in clone.config()


@long
def test_target_is_checked_before_the_container_is_stopped(ct):
    shell(ct.node, "ip link add only1 type bridge")
    ct.create("--net0", "name=eth0,bridge=only1", "--start", "1")
    init = ct.init()
    assert "net0: bridge 'only1' does not exist" in ct.refusal("migrate", "n2", "--restart")
    assert (ct.init(), "lock:" in ct.config()) == (init, False)


def test_container_that_does_not_start_on_the_target_runs_on_the_source_again(lab, ct):
    for node in lab.nodes:
        shell(node, "mkdir -p /var/lib/vz/snippets")
        node.write_file("/var/lib/vz/snippets/refuse", REFUSING_HOOK)
        shell(node, "chmod +x /var/lib/vz/snippets/refuse")
    shell(lab.node("n2"), "pvesm alloc local 100 vm-100-disk-0.raw 4M")  # so that the config is renamed
    ct.create("--hookscript", "local:snippets/refuse", "--start", "1")
    ct.sh("echo written > /srv/file")
    before = ct.config()
    log = ct.refusal("migrate", "n2", "--restart")
    assert "start container on source node" in log
    assert (ct.sh("cat /srv/file"), ct.config()) == ("written", before)
    assert shell(lab.node("n2"), "ls /var/lib/vz/images/100").split() == ["vm-100-disk-0.raw"]
    shell(lab.node("n2"), "pvesm free local:100/vm-100-disk-0.raw")


@long
def test_container_runs_on_the_source_again_if_the_task_is_killed_after_the_shutdown(lab, ct, allow_warnings):
    allow_warnings(r"vzmigrate")
    ct.create("--start", "1", rootfs="local:0.1")
    late = "head -c 25000000 /dev/urandom > /srv/late"  # written at the shutdown, so it slows the last copy
    ct.sh(f"(trap '{late}; exit' TERM; while :; do sleep 0.1; done) >/dev/null 2>&1 </dev/null &")
    init = ct.init()
    shell(ct.node, "systemd-run --quiet pct migrate 100 n2 --restart --bwlimit 500")
    sending = "! lxc-info -n 100 -s | grep -q RUNNING && pgrep -x rsync"
    ct.wait(lambda: ct.node.run(["sh", "-c", sending], check=False).returncode == 0, "the last copy")
    task = re.search(r"UPID:n1:(\w+):\S+:vzmigrate:", ct.node.read_file("/var/log/pve/tasks/active"))
    shell(ct.node, f"kill -KILL {int(task[1], 16)}")
    ct.wait(lambda: ct.init() not in ("", init) and "lock:" not in ct.config(), "the restart on the source")
    assert ct.node.run(["pgrep", "-x", "rsync"], check=False).stdout == ""
    wait_for(lambda: not leftovers(lab.node("n2")), timeout=120, what="the target to delete its copy")


@long
def test_container_is_started_again_if_the_task_is_stopped_during_the_shutdown(lab, ct, allow_warnings):
    allow_warnings(r"vzmigrate")
    ct.create()
    slow_init = "trap 'touch /run/stopping; until [ -e /run/go ]; do sleep 0.1; done; exit 0' PWR USR1 USR2"
    ct.pct("start")
    ct.sh(
        f'rm /sbin/init; printf "%s\\n" "#!/bin/sh" "{slow_init}" "while :; do sleep 0.1; done" > /sbin/init'
    )
    ct.sh("chmod +x /sbin/init")
    ct.pct("reboot")
    init = ct.init()
    with ct.node.start_process(["pct", "migrate", "100", "n2", "--restart"]) as task:
        ct.wait(lambda: "stopping" in ct.sh("ls /run"), "the shutdown")
        worker = re.search(r"UPID:n1:(\w+):\S+:vzmigrate:", ct.node.read_file("/var/log/pve/tasks/active"))
        shell(ct.node, f"kill -TERM {int(worker[1], 16)}")
        assert any("waiting for the shutdown" in line for line in task.stdout)
        ct.sh("touch /run/go", check=False)  # ends with the container
        assert "start container on source node" in task.stdout.read()
        assert task.wait() != 0
    assert (ct.init() not in ("", init), "lock:" in ct.config()) == (True, False)


@long
def test_replicated_container_moves_onto_its_replica_and_back(lab, ct):
    n1, n2 = lab.nodes
    for node in lab.nodes:
        mount_btrfs(node, "/srv/tree")
    shell(n1, "pvesm add btrfs tree --path /srv/tree --content rootdir")
    ct.create("--mp0", "tree:0.05,mp=/data", "--mp1", "local:0,mp=/plain,replicate=0", rootfs="tree:0")
    ct.pct("start")
    shell(n1, "pvesr create-local-job 100-0 n2 --schedule yearly")
    wait_for_replica(n1, 100, n2)
    samples, visited = ct.sh(SAMPLES), []
    for source, target in ((n1, n2), (n2, n1)):
        visited.append(source.name)
        ct.sh("; ".join(f"echo {source.name} >> {path}/visited" for path in ("/srv", "/data", "/plain")))
        log = migrate(ct, target, "--restart")
        assert log.count("incremental sync") >= 4, log
        assert not re.search("full sync|failed", log), log
        assert ct.sh("cat /srv/visited /data/visited /plain/visited").split() == visited * 3
        assert ct.sh(SAMPLES) == samples
        assert f"target {source.name}" in target.read_file("/etc/pve/replication.cfg")
        assert len(shell(source, "pvesm list tree").splitlines()[1:]) == 2
    shell(n1, "pvesr delete 100-0 --force 1")
    shell(n2, "for volume in $(pvesm list tree | awk 'NR > 1 { print $1 }'); do pvesm free $volume; done")


@long
@pytest.mark.timeout(2400)
def test_debian_container_is_snapshotted_migrated_and_recovered_by_ha(new_cluster, tmp_path, allow_warnings):
    allow_warnings(NODE_FAILURE)
    lab = new_cluster(token=None)
    n1, n2, n3 = lab.nodes
    for node in lab.nodes:
        prepare_node(node)
    ha = HaCluster(lab, tmp_path)
    for node in (n1, n2):
        mount_btrfs(node, "/srv/tree", gib=3)
    shell(n1, f"pvesm set {STORAGE} --content rootdir; pvesm add btrfs tree --path /srv/tree --nodes n1,n2")
    upload_template(n1, ensure_debian_template(), DEBIAN)
    ct = Ct(n1, 100)
    shell(n1, f"pct create 100 {DEBIAN} --rootfs tree:1 --features nesting=1 --start 1")
    before = ct.sh(DEBIAN_SAMPLES)
    assert re.search(r"user:\d+:r", before)
    assert "user." in before

    ct.pct("snapshot", "one")
    ct.sh("rm -r /srv/samples")
    ahead, _, after = migrate(ct, n2, "--restart").partition("shutdown CT 100")
    assert sum(sent_bytes(after)) * 5 < sum(sent_bytes(ahead))
    assert ct.sh("ls /srv") == ""
    ct.pct("rollback", "one", "--start")
    assert ct.sh(DEBIAN_SAMPLES) == before
    ct.pct("delsnapshot", "one")

    migrate(ct, n3, "--restart", "--target-storage", STORAGE)
    assert ct.sh(DEBIAN_SAMPLES) == before
    shell(n3, "ha-manager add ct:100")
    ha.wait_service("ct:100", n1, state="started", node="n3", running=1)
    shell(n3, "ha-manager relocate ct:100 n2")
    ha.wait_service("ct:100", n1, timeout=300, state="started", node="n2", running=1)

    ct.node = n2
    ct.sh("echo flushed > /srv/last; sync -f /srv/last")
    n2.power_cut()
    ct.node = wait_for(
        lambda: [node for node in (n1, n3) if Ct(node, 100).init()],
        timeout=FAILOVER_SECONDS + 120,
        period=2,
        what="the container on another node",
        seen=lambda: ha.describe(n1),
    )[0]
    assert (ct.sh(DEBIAN_SAMPLES), ct.sh("cat /srv/last")) == (before, "flushed")
