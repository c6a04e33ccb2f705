"""The README's installation on two plain Debian 13 hosts: Python 3.13, QEMU 10 and a newer systemd."""

import pytest

from lab.building.package import ensure_package
from lab.cluster import form_cluster
from lab.roots.plain import ensure_plain_root
from tests.lab.cluster.support_pvecm import assert_login_works
from tests.lab.package.support_package import SEEN, install_by_readme

pytestmark = pytest.mark.timeout(3600)  # it may have to build two roots and the package

VM_SECONDS = 240.0
DISK = "/var/lib/vz/images/100/vm-100-disk-0.raw"
START_VM = f"""
qm create 100 --memory 32 --kvm 0 --vga none --virtio0 local:0.004,format=raw
dd if=/dev/urandom of={DISK} bs=1M seek=1 count=2 conv=notrunc
qm start 100
"""


def test_installed_hosts_join_accept_logins_and_migrate_a_vm(laboratories):
    root, package = ensure_plain_root("trixie", ()), ensure_package("trixie")
    with laboratories.lab(nodes=2, root=root, seen={str(package.parent): SEEN}) as lab:
        n1, n2 = lab.nodes
        for node, output in zip(lab.nodes, install_by_readme(lab.nodes), strict=True):
            assert f"https://{node.address()}:8006" in output.partition("Setting up quorate-full")[2]
            assert node.read_file("/etc/pve/storage.cfg").startswith("dir: local\n")
            node.run(["test", "-d", "/var/lib/vz/template/cache"])

        form_cluster(lab, token=None)
        assert_login_works(n1, n2)

        n1.run(["sh", "-ec", START_VM], timeout=VM_SECONDS)
        digest = n1.run(["sha256sum", DISK]).stdout
        n1.run(["qm", "migrate", "100", "n2", "--online", "--with-local-disks"], timeout=VM_SECONDS)
        assert n2.run(["qm", "status", "100"]).stdout == "status: running\n"
        assert n2.run(["sha256sum", DISK]).stdout == digest
        assert n1.failed_units() == n2.failed_units() == []
