"""The guide from installation to a first container, on a plain host of each Debian release.

The same host shows what else works after the README's install command.
"""

from dataclasses import replace

import pytest

from lab.building.package import ensure_package
from lab.roots.local_mirror import seen_mirror, use_mirror
from lab.roots.plain import OFFERED, ensure_plain_root
from lab.roots.releases import RELEASES
from quorate.base.packages import PACKAGES
from tests.lab.cluster.support_pvecm import assert_login_works
from tests.lab.containers.support_running_containers import Ct
from tests.lab.guide import PAGES, perform, perform_and_count, read_guide
from tests.lab.package.support_package import APT_SECONDS, SEEN, UNATTENDED, apt

pytestmark = [pytest.mark.long, pytest.mark.timeout(2400)]

GUIDE = read_guide(PAGES / "first-container.md")
ON_DEMAND = (
    "btrfs",
    "ceph",
    "open-iscsi",
    "pigz",
    "postfix",
    "proxmox-backup-client",
    "restic",
    "virtiofsd",
    "zfs",
)
"""Packages that quorate-full leaves to the administrator."""
UEFI_VM = """
qm create 100 --ostype win11 --machine q35 --bios ovmf --kvm 0 --cpu qemu64 --memory 256 \\
    --efidisk0 local:1,efitype=4m,pre-enrolled-keys=1 --tpmstate0 local:1,version=v2.0 \\
    --net0 virtio,bridge=vmbr0
qm start 100
qm status 100
echo 'info tpm' | qm monitor 100
vzdump 100 --storage local --compress zstd
qm stop 100
"""
REPLACE_PROGRAM = 'cp -a "$0" "$0.new" && mv "$0.new" "$0"'


@pytest.fixture(scope="module", params=list(RELEASES))
def lab(laboratories, request):
    """A host after the guide's first step."""
    suite = request.param
    seen = {str(ensure_package(suite).parent): SEEN, **seen_mirror(suite, ["nginx"])}
    root = ensure_plain_root(suite, () if suite == "trixie" else OFFERED)  # those of the other tests
    with laboratories.lab(nodes=1, root=root, seen=seen) as lab:
        lab.node("n1").run(["sh", "-ec", f"{UNATTENDED}cp {SEEN}/*.deb /root"])
        list(perform(lab, guide_with(GUIDE.steps[:1])))
        yield lab


def guide_with(steps):
    return replace(GUIDE, steps=[replace(step, timeout=APT_SECONDS) for step in steps])


def test_guide_leads_to_a_container_that_serves_its_port(lab, record_property):
    node = lab.node("n1")
    node.run(["cp", "-a", "/etc/apt", "/root/apt"])
    use_mirror(node)
    try:
        perform_and_count(lab, guide_with(GUIDE.steps[1:]), record_property)
    finally:
        node.run(["sh", "-ec", "rm -r /etc/apt; mv /root/apt /etc/apt"])
    fetch = ["curl", "--silent", "--retry", "30", "--retry-delay", "1", "--retry-all-errors"]
    assert "Welcome to nginx" in lab.switch.run([*fetch, "http://10.77.0.50/"]).stdout
    assert_login_works(node)
    assert node.failed_units() == []


def test_vm_with_uefi_and_tpm_starts_and_is_backed_up(lab):
    output = lab.node("n1").run(["sh", "-ec", UEFI_VM], timeout=600).stdout
    assert "status: running" in output
    assert "type=emulator" in output


def test_default_features_have_their_tools(lab):
    node = lab.node("n1")
    tools = [tool for tool, package in PACKAGES.items() if not package.startswith(ON_DEMAND)]
    tools += ["nft", "/lib/systemd/systemd-timesyncd"]
    missing = node.run(["sh", "-c", 'for t; do command -v "$t" >/dev/null || echo "$t"; done', "sh", *tools])
    assert missing.stdout == ""
    assert "libgtk" not in node.run(["dpkg", "--get-selections"]).stdout


def test_needrestart_leaves_the_guides_container_running(lab):
    node = lab.node("n1")
    ct = Ct(node, 200)
    apt(node, "install needrestart", env={"NEEDRESTART_SUSPEND": "1"})
    init = ct.wait(ct.init, "the guide's container")
    # Replace the unit's shell, as an upgrade does
    node.run(["sh", "-c", REPLACE_PROGRAM, "/usr/bin/dash"])
    output = node.run(["sh", "-c", "needrestart -l -r a 2>&1"], timeout=600).stdout
    assert "pve-container@200" in output.partition("Service restarts being deferred")[2]
    assert ct.init() == init
