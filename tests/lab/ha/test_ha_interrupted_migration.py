"""A node dies at the switch-over of a live migration, and its guest is recovered.

The test takes the place of the HA daemons, to choose the recovery node and to spare the fencing time.
"""

import pytest

from lab import wait_for
from lab.cluster import wait_started
from tests.lab.ha.support_ha import NODE_FAILURE, ha_cluster
from tests.lab.migration.support_breaking import Case, handing_over, undo
from tests.lab.vms.support_counting import left_behind

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

VMID = 106
SECONDS = 180
SLOW = ("--bwlimit", "3000")
"""KiB/s: the memory takes some seconds, and the guest does not dirty it faster than that."""
RECOVER = """
import time
from quorate.guests.workflows import actions, ha_recovery as recovery
from quorate.guests.workflows.node_actions import TaskJob
from quorate.node.host import Host
from quorate.tasks import TaskStore

host = Host()
recovery.take_over(host, {vmid}, {failed!r}, host.node)
job = TaskJob(actions.start_task(host, {vmid}, from_ha=True), host.settings)
while job.status() is None:
    time.sleep(0.1)
print(TaskStore(host.settings).log_path(job.upid).read_text())
"""


@pytest.fixture(scope="module")
def vm(laboratories, tmp_path_factory):
    with ha_cluster(laboratories, tmp_path_factory.mktemp("ha"), token=None) as cluster:
        vm = cluster.add_vm(VMID, cluster.nodes[0], managed=False)
        cluster.nodes[0].run(["qm", "start", str(VMID)], timeout=SECONDS)
        vm.lab = cluster.lab
        yield vm


@pytest.fixture
def nodes(vm, allow_warnings):
    """The node that runs the VM, then the other two."""
    allow_warnings(f"{NODE_FAILURE}|qmigrate|migration|qmstart.*WARNINGS|space of storage")
    wait_started(vm.cluster.nodes)
    owner = vm.wait_for_writes(vm.cluster.nodes)
    return [owner, *(node for node in vm.cluster.nodes if node.name != owner.name)]


def migrate(target):
    return ["qm", "migrate", str(VMID), target.name, "--online"]


def pid_on(node):
    return node.run(["cat", f"/run/qemu-server/{VMID}.pid"], check=False).stdout


def recover(vm, failed, node):
    probe = f"from quorate.node.host import Host; print(Host().cfs.members().nodes[{failed.name!r}].online)"
    wait_for(
        lambda: node.python(probe) == "False\n", timeout=SECONDS, period=1, what="the node to be dropped"
    )
    log = node.python(RECOVER.format(vmid=VMID, failed=failed.name), timeout=SECONDS)
    assert "TASK ERROR" not in log, log
    vm.wait_for_writes([node])
    return log


def assert_clean_after_return(vm, failed, owner):
    pid = pid_on(owner)
    failed.power_on()
    others = [node for node in vm.cluster.nodes if node.name != owner.name]

    def leftovers():
        notes = owner.run(["ls", "/etc/pve/ha/recovered"]).stdout.split()
        return notes + [entry for node in others for entry in left_behind(node, VMID)]

    wait_for(lambda: not leftovers(), timeout=SECONDS, period=1, what="no leftovers", seen=leftovers)
    vm.wait_for_writes([owner])
    assert pid_on(owner) == pid
    vm.check()


@pytest.mark.parametrize("to", ["target", "third node"])
def test_source_dies_before_the_config_moves(vm, nodes, to):
    source, target, third = nodes
    case = Case(vm, source, target)
    with handing_over(case, [*migrate(target), *SLOW]):
        received = pid_on(target)
        source.power_cut()
    owner = target if to == "target" else third
    recover(vm, source, owner)
    assert_clean_after_return(vm, source, owner)
    assert pid_on(target) != received


def test_target_dies_after_the_config_moved_and_the_source_recovers_the_guest(vm, nodes):
    source, target, third = nodes
    case, sent = Case(vm, source, target), pid_on(source)
    with handing_over(case, [*migrate(target), *SLOW]) as process:
        agent = target.run(["pgrep", "-f", f"qm.main [m]tunnel {VMID}"]).stdout.split()
        target.run(["kill", "-STOP", *agent])
        undo(case.held)
        config = f"/etc/pve/nodes/{target.name}/qemu-server/{VMID}.conf"
        wait_for(
            lambda: third.run(["test", "-e", config], check=False).returncode == 0,
            timeout=SECONDS,
            what="the move",
        )
        target.power_cut()
        recover(vm, target, source)
        assert process.wait(SECONDS) != 0
    assert pid_on(source) != sent
    assert_clean_after_return(vm, target, source)


def test_vm_migrates_while_the_fenced_nodes_image_lock_lasts(vm, nodes):
    """A frozen node keeps its locks, as a dead client does on an NFS 3 server."""
    failed, second, third = nodes
    failed.freeze()
    assert "locking=off for virtio0" in recover(vm, failed, second)
    assert "keeping locking=off for virtio0" in second.run(migrate(third), timeout=SECONDS).stdout
    vm.wait_for_writes([third])
    third.run(["qm", "stop", str(VMID)], timeout=SECONDS)
    assert "locking=off for virtio0" in third.run(["qm", "start", str(VMID)], timeout=SECONDS).stdout
    failed.power_cut()
    assert "locking=off" not in third.run(migrate(second), timeout=SECONDS).stdout
    assert "locking=off" not in second.read_file(f"/proc/{pid_on(second).strip()}/cmdline")
    assert_clean_after_return(vm, failed, second)
