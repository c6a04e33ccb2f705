"""The guide's pages about VMs, storage and migration, run word for word in one shared cluster."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator

import pytest

from lab import Lab
from lab.guests.debian_container import ensure_busybox_template
from lab.storage.shared import share
from tests.lab.conftest import Laboratories
from tests.lab.containers.support_running_containers import upload_template
from tests.lab.guide import GUESTS, Guide, perform_and_count, read_guides
from tests.support.guests.ovf_samples import VMWARE

GUIDES = [guide for guide in read_guides() if GUESTS in guide.setting]
COMMAND_SECONDS = 120.0
EXAMPLE_FILES = """
mkdir -p /var/lib/vz/template/iso
truncate -s 1M /var/lib/vz/template/iso/debian.iso
qemu-img create -f qcow2 /root/debian-12-genericcloud-amd64.qcow2 16M
qemu-img create -f qcow2 /root/appliance.qcow2 16M
ssh-keygen -q -t ed25519 -N '' -f /root/example-key
mv /root/example-key.pub /root/.ssh/id_ed25519.pub
"""
"""What the pages expect on n1. The images hold no operating system."""


@pytest.fixture(scope="module")
def cluster(laboratories: Laboratories, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with laboratories.cluster(nodes=2, token=None) as lab:
        share(tmp_path_factory.mktemp("shared"), lab.nodes, "/mnt/shared")
        for node in lab.nodes:
            node.run(["sh", "-ec", "ip link add vmbr0 type bridge; ip link set vmbr0 up"])
        lab.node("n1").run(["sh", "-ec", EXAMPLE_FILES])
        lab.node("n1").run(["sh", "-c", 'printf %s "$0" > /root/shop.ovf', VMWARE])
        upload_template(lab.node("n1"), ensure_busybox_template(), "local:vztmpl/example.tar.zst")
        yield lab


@pytest.fixture
def empty_cluster(cluster: Lab) -> Iterator[Lab]:
    """The cluster without VMs and with the default storage only; restored after the page."""
    yield cluster
    n1 = cluster.node("n1")
    guests = json.loads(n1.read_file("/etc/pve/.vmlist")).get("ids", {})
    for vmid in sorted(guests, key=int, reverse=True):  # linked clones before their template
        script = f"qm stop {vmid} --skiplock 1; qm destroy {vmid} --skiplock 1 --destroy-unreferenced-disks 1"
        if guests[vmid]["type"] == "lxc":
            script = f"pct stop {vmid} --skiplock 1; pct destroy {vmid} --destroy-unreferenced-disks 1"
        cluster.node(guests[vmid]["node"]).run(["sh", "-c", script], timeout=COMMAND_SECONDS)
    for node in cluster.nodes:
        node.run(["sh", "-c", "rm -rf /srv/* /mnt/shared/* /var/lib/vz/images/*"])
    n1.run(["rm", "-f", "/etc/pve/storage.cfg", "/etc/pve/datacenter.cfg"])


@pytest.mark.parametrize("guide", GUIDES, ids=lambda guide: guide.name)
def test_page(empty_cluster: Lab, guide: Guide, record_property: Callable[[str, object], None]) -> None:
    perform_and_count(empty_cluster, guide, record_property)
