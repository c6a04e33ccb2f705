"""What needs Debian's own kernel: memory and CPU limits, AppArmor, online resizing and disk quotas."""

import pytest

from tests.lab.containers.support_running_containers import Ct, single_node

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]

ALLOCATE = "dd if=/dev/zero of=/dev/null bs=80M count=1; echo survived"
MOUNT_PROC = "mkdir -p /p; mount -t proc proc /p; echo mounted"


@pytest.fixture(scope="module")
def node(laboratories):
    with single_node(laboratories, kernel="qemu") as node:
        yield node


@pytest.fixture(scope="module")
def ct(node):
    ct = Ct(node, 100).create("--memory", "48", "--swap", "0", "--cores", "1", "--cpulimit", "0.9")
    started = ct.pct("start")
    assert "WARN" not in started.stdout + started.stderr
    return ct


def cgroup(ct, name):
    return ct.node.read_file(f"/sys/fs/cgroup/lxc/100/{name}").strip()


def test_limits_are_enforced_and_change_live(ct):
    names = ("memory.max", "memory.high", "memory.swap.max", "cpu.max", "cpuset.cpus")
    assert [cgroup(ct, name) for name in names] == ["50331648", "49938432", "0", "90000 100000", "0"]
    assert ct.sh("head -1 /proc/meminfo").split()[1] == "49152"
    ct.sh("echo max > /sys/fs/cgroup/memory.max", check=False)  # only its own, inner cgroup
    ct.node.write_file("/sys/fs/cgroup/lxc/100/memory.high", "max")  # else it is throttled for minutes first
    assert "survived" not in ct.sh(ALLOCATE, check=False)
    assert "oom_kill 0" not in cgroup(ct, "memory.events").splitlines()

    ct.pct("set", "--memory", "160", "--cpuunits", "200", "--delete", "cpulimit,cores")
    assert "survived" in ct.sh(ALLOCATE)
    assert (cgroup(ct, "cpu.weight"), cgroup(ct, "cpu.max")) == ("200", "max 100000")
    assert ct.node.run(["pct", "cpusets"]).stdout == "100: 0\n"


def test_apparmor_denies_mounting_proc_until_nesting_is_set(ct):
    assert ct.node.read_file(f"/proc/{ct.init()}/attr/current").startswith("lxc-100_</var/lib/lxc>")
    assert "(enforce)" in ct.node.read_file(f"/proc/{ct.init()}/attr/current")
    assert "mounted" not in ct.sh(MOUNT_PROC, check=False)

    before = ct.init()
    ct.pct("set", "--features", "nesting=1", "--env", "GREETING=hello", "--dev0", "/dev/net/tun")
    ct.sh("kill 1")  # its init then reboots
    ct.wait(lambda: ct.init() not in ("", before), "the reboot")
    assert ct.sh(MOUNT_PROC) == "mounted"
    assert "GREETING=hello" in ct.sh("test -c /dev/net/tun; cat /proc/1/environ")
    ct.pct("shutdown")
    assert ct.leftovers() == []


def test_privileged_container_has_quotas_a_block_device_and_an_image_that_grows(node):
    node.run(["mkfs.ext4", "-q", node.spare_disk, "32M"])
    device = f"{node.spare_disk},mp=/disk,mountoptions=noexec"
    volume = "local:0.02,mp=/home,quota=1"
    ct = Ct(node, 101).create("--unprivileged", "0", "--mp0", device, "--mp1", volume, "--start", "1")
    mounts = {line.split()[1]: line.split() for line in ct.sh("cat /proc/mounts").splitlines()}
    assert (mounts["/disk"][0], "noexec" in mounts["/disk"][3]) == (node.spare_disk, True)
    assert "usrjquota=aquota.user,grpjquota=aquota.group" in mounts["/home"][3]
    ct.sh(f"test -b {mounts['/home'][0]}; echo kept > /disk/file")  # the quota tools look for the device

    ct.pct("resize", "mp1", "100M")
    ct.sh("dd if=/dev/zero of=/home/large bs=1M count=50 conv=fsync")
    ct.pct("destroy", "--force", "1")
    assert node.run(["debugfs", "-R", "cat /file", node.spare_disk]).stdout == "kept\n"
    assert ct.leftovers() == []
