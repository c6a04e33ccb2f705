"""Runs docs/guide/replication.md: two nodes with a QDevice and only local storage lose a node."""

import pytest

from lab.guests.checking_guest import check_disks, check_reports
from lab.guests.ha import FAILOVER_SECONDS, HaCluster, HaVM
from lab.roots.layer import HA_DAEMONS
from quorate.guests.core.replicas.lock import MIGRATION_LOCK
from tests.lab.guide import PAGES, Command, perform_and_count, read_guide
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.lab.replication.support_replication import sh, wait_for_replica
from tests.lab.storage.support_lvm import speed_up

PROVOKED = "corosync-qdevice|space of storage|100-0: got unexpected replication job error"
LONG_TOKEN = "the failure of one node may reset the others"
"""User-Mode Linux needs a longer Corosync token than the watchdog allows with a QDevice."""
UNUSED_SERVICES = ("pvestatd", "pveproxy", "pvedaemon", "pve-firewall")
SPARE_SYSTEMD = "rm -f /etc/init.d/corosync-qdevice; sync"
"""In User-Mode Linux, reloads for an init script take minutes."""


def use_a_directory(guide):
    """Nodes on the machine's kernel have no LVM."""
    for step in guide.steps:
        if isinstance(step, Command) and step.line.startswith("vgcreate"):
            step.line = "mkdir /srv/thin"
        elif isinstance(step, Command) and step.line.startswith("pvesm add"):
            step.line = "pvesm add dir thin --path /srv/thin --content images"


def check_large_thin_volume_with_discards(source, target):
    """From 256 MiB on, a run skips holes by the pool's block map. The replica must be equal, and thin."""

    def change(*requests):
        lines = "".join(f'qemu-io drive-virtio0 "{request}"\n' for request in (*requests, "flush"))
        source.run(["qm", "monitor", "101"], input=lines)

    def check(mib):
        script = "cksum < /dev/local/vm-101-disk-0; dmsetup status local-vm--101--disk--0 | cut -d' ' -f4"
        ours, theirs = (sh(node, script).split() for node in (source, target))
        assert ours == theirs
        assert int(theirs[-1]) * 512 == mib << 20

    sh(source, "qm create 101 --kvm 0 --memory 32 --vga none --freeze 1 --virtio0 thin:0.3125,discard=on")
    sh(source, "qm start 101")
    change("write -P 1 0 2M", "write -P 2 200M 1M", "write -P 3 319M 1M")
    sh(source, f"pvesr create-local-job 101-0 {target.name} --schedule yearly")
    wait_for_replica(source, 101, target)
    check(mib=4)
    change("discard 1M 1M", "discard 16M 300M", "write -P 4 100M 1M")
    log = sh(source, "pvesr run --id 101-0 --verbose")
    assert "sent 1.0 MiB" in log
    assert "comparing" not in log
    check(mib=3)


@pytest.mark.long
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("kernel", ["uml", "shared"])
def test_replication_guide(laboratories, kernel, tmp_path, allow_warnings, record_property):
    allow_warnings(f"{NODE_FAILURE}|{PROVOKED}")
    if kernel == "uml":
        allow_warnings(LONG_TOKEN)
    guide = read_guide(PAGES / "replication.md")
    for step in guide.steps:
        if isinstance(step, Command):
            step.settle = FAILOVER_SECONDS
    with laboratories.cluster(nodes=3, members=2, kernel=kernel, token=None) as lab:
        n1, n2, server = lab.nodes
        server.systemctl("stop", "pvescheduler", *HA_DAEMONS)
        for node in lab.nodes:
            for verb in ("stop", "mask"):  # systemd warns if a unit is masked while it has a stored socket
                node.systemctl(verb, *UNUSED_SERVICES)
        cluster = HaCluster(lab, tmp_path, nodes=[n1, n2], storage=False)
        cluster.kvm = False  # as the page creates the VM
        vm = HaVM(cluster, 100)
        n1.write_file("/root/guest-arguments", vm.arguments())
        if kernel == "uml":
            for node in lab.nodes:
                speed_up(node)
                sh(node, SPARE_SYSTEMD)
        else:
            use_a_directory(guide)
        perform_and_count(lab, guide, record_property)

        vm.wait_for_writes([n2])
        before, after = vm.reports(n1), vm.reports(n2)
        check_reports(after)
        assert before[0].step < after[0].step <= before[-1].step + 2  # it continued from the replica

        # The returned node has disks with the lost writes. It sends nothing, and is overwritten instead.
        (tmp_path / n1.name / "100.log").unlink()  # the guest has repeated those steps
        assert not vm.has_process(n1)
        assert "is not on local node" in sh(n1, "pvesr run --id 100-0", fails=True)
        step = vm.verify(n2)
        sh(n2, "pvesr update 100-0 --schedule yearly")
        sh(n2, f"flock {MIGRATION_LOCK.format(100)} true")  # wait for a scheduled run that has already begun
        assert "full sync" not in sh(n2, "pvesr run --id 100-0 --verbose; pvesr disable 100-0")
        (volume,) = vm.volumes(n2)
        if kernel == "uml":
            assert "vm-100-lost-" in sh(n1, "lvs; lvchange -ay -K local/vm-100-disk-0")
        vm.volumes = lambda _: [volume]
        check_disks(vm.read_disks(n1), acknowledged=step)
        if kernel == "uml":
            sh(n2, "qm stop 100")
            check_large_thin_volume_with_discards(n2, n1)
