"""Debian's runc inside an unprivileged container, on Debian's kernel with AppArmor enforcing."""

import json
import shutil

import pytest

from lab.roots.archive import Archive, building
from lab.roots.base import CACHE
from lab.roots.releases import own_suite
from tests.lab.containers.support_running_containers import Ct, single_node

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]

# What systemd and a container engine would do: delegate the cgroups, and mount the image as an overlay
PREPARE = """
[ -e /lib64 ] || ln -s usr/lib64 /lib64
mkdir /sys/fs/cgroup/init.scope
cd /sys/fs/cgroup; for pid in $(cat cgroup.procs); do echo $pid > init.scope/cgroup.procs || :; done
mkdir /bundle; cd /bundle; mkdir image upper work rootfs
cp -a /bin image
mount -t overlay -o lowerdir=image,upperdir=upper,workdir=work overlay rootfs
runc spec
"""
REPORT = "echo $$; hostname; cat /sys/fs/cgroup/memory.max /proc/sys/net/ipv4/ip_unprivileged_port_start"


def ensure_runc():
    """Return a directory with runc.tar, which has the program and its libraries."""
    target = CACHE / f"runc-{own_suite()}"
    with building(target, "an archive of runc", 200) as directory:
        if directory is not None:
            archive = Archive()
            archive.update()
            archive.unpack(["runc", "libc6", "libseccomp2"], directory / "root")
            shutil.make_archive(directory / "runc", "tar", directory / "root")
    return target


@pytest.fixture(scope="module")
def node(laboratories):
    with single_node(laboratories, kernel="qemu", seen={str(ensure_runc()): "/srv/runc"}) as node:
        yield node


def test_runc_runs_a_container_with_its_own_namespaces_and_limit(node):
    ct = Ct(node, 100).create("--features", "nesting=1", "--start", "1", rootfs="local:0.1")
    node.run(["sh", "-c", "lxc-attach -n 100 -- tar -x -C / < /srv/runc/runc.tar"])
    assert ct.sh("cat /proc/1/uid_map").split() == ["0", "100000", "65536"]
    ct.sh(PREPARE)
    spec = json.loads(ct.sh("cat /bundle/config.json"))
    spec["process"] |= {"terminal": False, "args": ["sh", "-ec", f"{REPORT}; exec /bin/sleep 9999"]}
    spec["linux"]["resources"]["memory"] = {"limit": 64 << 20}
    spec["linux"]["sysctl"] = {"net.ipv4.ip_unprivileged_port_start": "0"}  # as Docker does
    node.run(["lxc-attach", "-n", "100", "--", "tee", "/bundle/config.json"], input=json.dumps(spec))

    assert ct.sh("runc run --detach --bundle /bundle inner < /dev/null > /report 2>&1 || cat /report") == ""
    find = ["pgrep", "--exact", "--full", "/bin/sleep 9999"]
    pid = ct.wait(lambda: node.run(find, check=False).stdout.strip(), "the inner container")
    assert ct.sh("cat /report").splitlines() == ["1", "runc", str(64 << 20), "0"]
    profile = node.read_file(f"/proc/{pid}/attr/current").strip()  # inside, it reads "unconfined"
    assert profile.startswith("lxc-100_</var/lib/lxc>")
    assert profile.endswith("(enforce)")
