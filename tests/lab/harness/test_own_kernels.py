"""Nodes with their own kernel provide what nodes in namespaces lack, behind the same interface."""

import re
import signal
from contextlib import ExitStack
from functools import cache

import pytest

from lab import WaitTimeoutError, wait_for
from lab.cluster import wait_mounted
from lab.storage.shared import share

pytestmark = pytest.mark.timeout(7200)  # a first run builds images, and may compile ZFS
long = pytest.mark.long
KVM_PROGRAM = """
import ctypes, fcntl, mmap, os, struct
CREATE_VM, CREATE_VCPU, SET_MEMORY, RUN = 0xAE01, 0xAE41, 0x4020AE46, 0xAE80
vm = fcntl.ioctl(os.open("/dev/kvm", os.O_RDWR), CREATE_VM)
memory = mmap.mmap(-1, 4096)
memory[0xFF0:0xFF6] = bytes.fromhex("b028" "0402" "e610")  # at the reset vector: al = 40 + 2; out 0x10, al
address = ctypes.addressof(ctypes.c_char.from_buffer(memory))
fcntl.ioctl(vm, SET_MEMORY, struct.pack("IIQQQ", 0, 0, 0xFFFFF000, 4096, address))
cpu = fcntl.ioctl(vm, CREATE_VCPU)
state = mmap.mmap(cpu, 8192)
fcntl.ioctl(cpu, RUN)
_direction, _size, port, _count, offset = struct.unpack_from("BBHIQ", state, 32)
print(port, state[offset])
"""


@pytest.fixture(scope="module")
def labs(laboratories):
    """``labs(kernel)``: two nodes on User-Mode Linux or one emulated node, without our daemons."""
    options = {"uml": {"nodes": 2}, "qemu": {"nodes": 1}}
    with ExitStack() as stack:
        yield cache(
            lambda kernel: stack.enter_context(
                laboratories.lab(kernel=kernel, daemons=False, **options[kernel])
            )
        )


@pytest.fixture(params=["uml", "qemu"])
def lab(request, labs):
    lab = labs(request.param)
    yield lab
    lab.heal()
    for node in lab.nodes:
        node.thaw()
    lab.power_on()


def sh(node, script):
    return node.run(["sh", "-ec", script]).stdout.strip()


def boot_id(node):
    return node.read_file("/proc/sys/kernel/random/boot_id")


def reaches(node, address):
    return node.run(["ping", "-c1", "-W3", address], check=False).returncode == 0


def check_thin_snapshot(node):
    """Create a thin pool on the spare disk; a snapshot keeps the data that its volume overwrites."""
    output = sh(
        node,
        f"""
        {{
        vgcreate test {node.spare_disk}
        lvcreate --thinpool pool -L 64M test
        lvcreate --thin -V 1G -n disk test/pool
        printf old | dd of=/dev/test/disk conv=fsync
        lvcreate --snapshot --setactivationskip n -n before test/disk
        printf new | dd of=/dev/test/disk conv=fsync
        }} >&2
        head -q -c3 /dev/test/before /dev/test/disk
        """,
    )
    assert output == "oldnew"


def test_uml_node_boots_has_device_mapper_and_goes_off_after_a_panic(new_lab):
    (node,) = new_lab(nodes=1, kernel="uml", daemons=False).nodes
    assert node.failed_units() == []
    assert reaches(node, "10.77.0.254")
    check_thin_snapshot(node)
    node.run(["systemd-run", "--on-active=1", "sh", "-c", "echo c > /proc/sysrq-trigger"])
    wait_for(lambda: not node.is_on, timeout=120, what="the kernel's process to exit")
    assert "Kernel panic" in node.console(1000)


# The interface


@long
def test_commands_keep_arguments_streams_and_status(lab):
    node = lab.node("n1")
    argument = "a 'b' $c\n" + "x" * 20_000
    script = 'printf %s "$1"; cat >&2; echo "$PWD $NAME" >&2; exit 3'
    done = node.run(["sh", "-c", script, "sh", argument], input="in\n", env={"NAME": "a b"}, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (3, argument, "in\n/root a b\n")
    assert node.python("import quorate; print(quorate.__file__)").startswith("/opt/quorate/")
    assert node.failed_units() == []


@long
def test_signals_and_timeouts_reach_all_processes_of_a_command(lab):
    node = lab.node("n1")
    with node.start_process(["sh", "-c", "setsid sleep 7001 & echo started; exec sleep 7001"]) as process:
        assert process.stdout.readline() == "started\n"
        process.signal(signal.SIGTERM)
        assert process.wait() == 128 + signal.SIGTERM
    with pytest.raises(WaitTimeoutError):
        node.run(["sh", "-c", "setsid sleep 7001 & touch /run/started; sleep 7001"], timeout=1)
    node.run(["test", "-e", "/run/started"])
    assert node.run(["pgrep", "-fx", "sleep 7001"], check=False).stdout == ""


@long
def test_cut_node_is_unreachable_but_still_runs_commands(lab):
    node = lab.node("n1")
    assert reaches(node, "10.77.0.254")
    lab.cut("n1")
    assert not reaches(node, "10.77.0.254")
    if lab.hardware.kernel == "qemu":
        wait_for(lambda: sh(node, "cat /sys/class/net/eth0/carrier") == "0", timeout=300, what="no carrier")
    lab.heal()
    wait_for(lambda: reaches(node, "10.77.0.254"), timeout=300, what="the switch to answer")


@long
def test_frozen_node_is_silent_until_thawed(lab):
    node = lab.node("n1")
    node.freeze()
    with pytest.raises(WaitTimeoutError):
        node.run(["true"], timeout=0.2)
    node.thaw()
    assert reaches(node, "10.77.0.254")


# What needs a kernel


@long
def test_thin_snapshot_keeps_old_data(lab):
    node = lab.node("n1")
    check_thin_snapshot(node)
    sh(node, f"vgremove --yes test; pvremove {node.spare_disk}")


@long
def test_memory_max_kills_a_service_that_exceeds_it(lab):
    def allocate(mib):
        argv = ["systemd-run", "--wait", "--collect", "-p", "MemoryMax=40M"]
        argv += ["dd", "if=/dev/zero", "of=/dev/null", f"bs={mib}M", "count=1"]
        return re.search(r"with result: (\S+)", lab.node("n1").run(argv, check=False).stderr)[1]

    assert (allocate(10), allocate(100)) == ("success", "oom-kill")


@long
def test_vlan_aware_bridge_separates_vlans_across_nodes(labs):
    n1, n2 = labs("uml").nodes
    for node, vlans in ((n1, (10,)), (n2, (10, 20))):
        sh(node, "ip link add vmbr0 up type bridge vlan_filtering 1; ip link set eth0 master vmbr0")
        sh(node, "bridge vlan add dev eth0 vid 10; bridge vlan add dev eth0 vid 20")
        for vlan in vlans:
            sh(
                node,
                f"""
                ip netns add guest{vlan}
                ip link add port{vlan} up master vmbr0 type veth peer name eth0 netns guest{vlan}
                bridge vlan del dev port{vlan} vid 1
                bridge vlan add dev port{vlan} vid {vlan} pvid untagged
                ip -n guest{vlan} address add 10.99.0.{node.name[1]}{vlan}/24 dev eth0
                ip -n guest{vlan} link set eth0 up
                """,
            )

    def guest_reaches(address):
        return (
            n1.run(["ip", "netns", "exec", "guest10", "ping", "-c1", "-W3", address], check=False).returncode
            == 0
        )

    try:
        wait_for(lambda: guest_reaches("10.99.0.210"), timeout=120, what="the guest in the same VLAN")
        assert not guest_reaches("10.99.0.220")
        sh(n2, "bridge vlan add dev port20 vid 10 pvid untagged")
        wait_for(lambda: guest_reaches("10.99.0.220"), timeout=120, what="the guest that changed its VLAN")
    finally:
        for node in (n1, n2):
            sh(node, "ip -all netns delete; ip link delete vmbr0")


@long
def test_pvesm_allocates_on_the_kernels_nfs_server(labs):
    client, server = labs("uml").nodes
    sh(server, "mkdir /srv/nas; echo '/srv/nas *(rw,no_root_squash,no_subtree_check)' > /etc/exports")
    server.systemctl("start", "nfs-server")
    client.systemctl("unmask", "pve-cluster", "pvedaemon")
    client.systemctl("start", "pve-cluster", "pvedaemon")
    wait_mounted(client)
    try:
        sh(client, f"pvesm add nfs nas --server {server.address()} --export /srv/nas --content images")
        sh(client, "pvesm alloc nas 100 vm-100-disk-0.raw 4M")
        assert sh(client, "findmnt -no FSTYPE /mnt/pve/nas") == "nfs4"
        assert sh(server, "stat -c %s /srv/nas/images/100/vm-100-disk-0.raw") == str(4 << 20)
    finally:
        client.systemctl("stop", "pvedaemon", "pve-cluster")  # a masked unit refuses to store its socket
        sh(client, "systemctl mask pvedaemon pve-cluster; umount /mnt/pve/nas || :")


@long
def test_kvm_executes_guest_code(labs):
    assert labs("qemu").node("n1").python(KVM_PROGRAM) == "16 42\n"


@long
def test_zfs_volume_rolls_back_to_its_snapshot(new_lab):
    (node,) = new_lab(nodes=1, kernel="qemu", zfs=True, daemons=False).nodes
    output = sh(
        node,
        f"""
        modprobe zfs
        zpool create -f tank {node.spare_disk}
        zfs create -V 16M tank/disk
        udevadm wait /dev/zvol/tank/disk
        printf old | dd of=/dev/zvol/tank/disk conv=fsync,nocreat
        zfs snapshot tank/disk@before
        printf new | dd of=/dev/zvol/tank/disk conv=fsync,nocreat
        head -c3 /dev/zvol/tank/disk
        udevadm settle
        zfs rollback tank/disk@before
        head -c3 /dev/zvol/tank/disk
        """,
    )
    assert output == "newold"


# Power: each of these boots a node


@long
def test_softdog_resets_the_node_and_it_boots_again(lab):
    node = lab.node("n1")
    before, boots = boot_id(node), node.boots
    sh(node, "modprobe softdog soft_margin=2; echo > /dev/watchdog")
    wait_for(lambda: node.boots > boots, timeout=300, what="the reset", seen=node.console)
    node.wait_booted()
    assert "softdog: Initiating system reboot" in node.console(200)
    assert boot_id(node) != before


@long
def test_share_and_synced_data_survive_a_power_cut(lab, tmp_path):
    node = lab.node("n1")
    share(tmp_path, [node], "/srv/share", lasting=True)
    node.write_file("/srv/share/file", "from the node")
    assert (tmp_path / "file").read_text() == "from the node"
    sh(node, "echo kept > kept; sync; systemd-run --wait --unit last echo last words")
    # The journal reads a service's output some time after the service has exited
    sh(node, "until journalctl -o cat | grep -qx 'last words'; do sleep 1; done")
    sh(node, "journalctl --sync; sync")  # journald answers before its own flush has finished
    node.power_cut()
    assert not node.is_on
    assert "last words" in node.journal(None, "-o", "cat").splitlines()
    node.power_on()
    assert sh(node, "cat kept /srv/share/file") == "kept\nfrom the node"


@long
def test_reboot_boots_again_and_power_off_does_not(lab):
    node = lab.node("n1")
    before, boots = boot_id(node), node.boots
    node.reboot()
    assert boot_id(node) != before
    node.power_off()
    assert (node.is_on, node.boots) == (False, boots + 1)
    assert "Power down" in node.console() or "System halted" in node.console()


@long
@pytest.mark.parametrize("kernel", ["shared", "uml", "qemu"])
def test_plain_host_has_nothing_of_ours(new_lab, kernel):
    (node,) = new_lab(nodes=1, kernel=kernel, plain=True).nodes
    assert node.failed_units() == []
    assert reaches(node, "10.77.0.254")
    assert (
        sh(node, "for name in pmxcfs corosync sshd apt-get; do command -v $name || :; done")
        == "/usr/bin/apt-get"
    )
