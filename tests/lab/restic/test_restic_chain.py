"""50 backups in a row of a replicated VM each restore exactly, whatever happens between them."""

from random import Random

import pytest

from lab.cluster import form_cluster
from lab.storage.shared import share
from tests.lab.ha.support_health import sh
from tests.lab.restic.support_restic import (
    FAILED_TASKS,
    PACKAGES,
    Vm,
    add_repository,
    backups,
    start_in_background,
)
from tests.support.seeds import seed_of_run

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]

BACKUPS = 50


@pytest.fixture(scope="module")
def nodes(laboratories, tmp_path_factory):
    with laboratories.lab(nodes=2, packages=PACKAGES) as lab:
        form_cluster(lab, token=None, resting=True)
        share(tmp_path_factory.mktemp("shared"), lab.nodes, "/mnt/shared")
        sh(lab.nodes[0], "pvesm add dir shared --path /mnt/shared --shared 1")
        add_repository(lab.nodes[0], "repo", "/mnt/shared/repo", "--shared 1 --prune-backups keep-last=3")
        yield lab.nodes


class Events:
    """Each returns how the next backup must read the disk."""

    def __init__(self, vm, nodes):
        self.vm, self._nodes = vm, nodes

    def _leave(self, command):
        (other,) = (node for node in self._nodes if node.name != self.vm.node.name)
        self.vm.sh(f"other={other.name}; ! qm status 999 || qm destroy 999; {command}")
        self.vm.node = other

    def nothing(self):
        return "incremental"

    def restart(self):
        self.vm.sh("qm stop $id; qm start $id")
        return "incremental"

    def replicate(self):
        self.vm.sh("pvesr run --id $id-0")
        return "incremental"

    def migrate(self):
        self._leave("qm migrate $id $other --online --with-local-disks")
        return "incremental"

    def kill_backup(self):
        self.vm.write_noise(20, 2)
        start_in_background(self.vm.node, f"vzdump {self.vm.vmid} --storage repo --bwlimit 1", "virtio0: ")
        self.vm.sh(
            "until p=$(pgrep -f '^restic backup --json'); do sleep 0.2; done; kill -9 $(ps -o ppid= $p) $p"
        )
        self.vm.assert_undisturbed()
        return "incremental"

    def kill_qemu(self):
        self.vm.sh("p=$(cat /run/qemu-server/$id.pid); kill -9 $p; tail --pid $p -f /dev/null; qm start $id")
        return "full"

    def _write_and_lose(self):
        """The parent then has data that the disk loses without any write of the guest."""
        self.vm.sh("cp $model $model.kept")
        self.vm.write_noise(50, 1)
        self.vm.back_up("incremental")
        self.vm.sh("mv $model.kept $model")

    def roll_back(self):
        self.vm.sh("qm snapshot $id before")
        self._write_and_lose()
        self.vm.sh("qm rollback $id before; qm delsnapshot $id before; qm start $id")
        return "full"

    def fail_over(self):
        self.replicate()
        self._write_and_lose()
        self._leave("qm stop $id; mv /etc/pve/local/qemu-server/$id.conf /etc/pve/nodes/$other/qemu-server")
        self.vm.sh("qm start $id; pvesr run --id $id-0")
        return "full"


def write_and_discard(vm, random):
    offset, length = random.randrange(63 << 11) * 512, random.randrange(1, 2048) * 512
    vm.request(
        f"write -P {random.randrange(1, 256)} {offset} {length}",
        f"discard {random.randrange(56)}M {random.randrange(1, 9)}M",
    )


@pytest.mark.parametrize("storage", ["shared", "local"])
def test_bitmap_follows_live_migrations_of_a_running_guest(nodes, storage):
    vm, random = Vm(nodes[0], f"{storage}:0.0625", models="/mnt/shared"), Random(1)
    events = Events(vm, nodes)
    vm.back_up("full")
    vm.sh("qm resume $id")
    for event in (events.migrate, events.restart, events.migrate):
        write_and_discard(vm, random)
        event()
    vm.request("write 63M 1M")
    vm.check_backup("incremental")
    vm.sh("qm stop $id")


def test_every_backup_of_a_chain_restores(nodes, allow_warnings):
    allow_warnings(FAILED_TASKS)
    vm, random = Vm(nodes[0], "local:0.0625,format=qcow2", models="/mnt/shared"), Random(seed_of_run(0))
    vm.sh("pvesr create-local-job $id-0 n2 --schedule yearly; pvesr run --id $id-0")
    vm.check_backup("full")
    names = [name for name in vars(Events) if not name.startswith("_")] * 3
    names += ["nothing"] * (BACKUPS - 1 - len(names))
    for name in random.sample(names, len(names)):
        print(name, flush=True)
        write_and_discard(vm, random)
        expected = getattr(Events(vm, nodes), name)()
        write_and_discard(vm, random)
        vm.check_backup(expected)
    assert len(backups(vm.node, vmid=vm.vmid)) == 3
