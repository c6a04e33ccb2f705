"""Runs docs/guide/restic.md. n3 has the SFTP, REST and S3 servers, and is the new host after the disaster."""

from dataclasses import replace

import pytest

from lab import wait_for
from lab.cluster import form_cluster
from lab.storage.ceph import CONFIG, ExternalCeph
from tests.lab.containers.support_running_containers import Ct, prepare_node
from tests.lab.guide import PAGES, perform, read_guide
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.lab.ha.support_health import limited_api, sh
from tests.lab.restic.support_restic import FAILED_TASKS, PACKAGES, Vm, backups

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

GUIDE = read_guide(PAGES / "restic.md")
SECRET = "s3cret/+@:word"
SERVERS = f"""
useradd -m -p '*' vault; mkdir /srv/rest
openssl req -x509 -newkey rsa -nodes -keyout key.pem -out ca.pem -subj /CN=n3 -addext subjectAltName=DNS:n3
systemd-run --unit rest rclone serve restic /srv/rest --addr :8000 --append-only --user lab --pass {SECRET} \
    --cert /root/ca.pem --key /root/key.pem
radosgw-admin -c {CONFIG} user create --uid lab --display-name lab --access-key ACCESSKEY --secret {SECRET}
systemd-run radosgw -f -c {CONFIG} -n client.admin --rgw-thread-pool-size 8
"""


def test_guide_brings_a_lost_cluster_back(laboratories, allow_warnings):
    allow_warnings(f"{NODE_FAILURE}|{FAILED_TASKS}")
    packages = (*PACKAGES, "ceph-mon", "ceph-osd", "radosgw")
    with laboratories.lab(nodes=3, packages=packages) as lab:
        n1, n2, n3 = lab.nodes
        form_cluster(lab, ["n1", "n2"], token=None)
        ExternalCeph(n3).create()
        sh(n3, SERVERS)
        wait_for(lambda: sh(n3, "ss -Hltn sport 7480"), timeout=600, period=2, what="the S3 server")
        n1.write_file("/root/ca.pem", n3.read_file("/root/ca.pem"))
        n1.write_file("/root/secret", f"\ufeff{SECRET} \r\n")
        prepare_node(n1)
        sh(n1, "pvesm set local --content images,rootdir,vztmpl; pveum user add kept@pve")
        vm = Vm(n1, vmid=100)
        vm.write_noise(35, 2)
        Ct(n1, 200).create("--start", "1").sh("echo saved > /file")
        checksum = vm.sh("md5sum < $model")
        for step in GUIDE.steps:
            if getattr(step, "words", None) == ["disaster"]:
                check_other_repositories(vm)
                check_privileges(n2)
                n1.power_cut()
                n2.power_cut()
            else:
                step = replace(step, timeout=900) if hasattr(step, "timeout") else step
                list(perform(lab, replace(GUIDE, steps=[step])))
        assert sh(n3, "md5sum < disk.raw; md5sum < /var/lib/vz/images/100/vm-100-disk-0.raw") == checksum * 2
        assert sh(n3, "pct start 200; pct exec 200 cat /file").endswith("saved\n")
        assert "kept@pve" in sh(n3, "pveum user list")


def check_other_repositories(vm):
    node = vm.node
    for storage in ("rest", "cloud"):
        of_vm, of_container = backups(node, storage)
        assert vm.restores(of_vm)
        sh(node, f"pct restore 201 {of_container} --force 1; pvesm maintain {storage} --verify-all 1")
    assert "left to its server" in sh(node, "vzdump 100 --storage rest --prune-backups keep-last=1")
    assert "append-only" in sh(node, f"pvesm free {min(backups(node, 'rest'))}", fails=True)
    for storage in ("rest", "cloud"):
        refusal = sh(node, f"echo mistyped > wrong; pvesm set {storage} --secret wrong", fails=True)
        assert "mistyped" not in refusal
        assert backups(node, storage)


def check_privileges(node):
    api = limited_api(node, "eve@pve", PVEVMUser="/vms/200", PVEDatastoreUser="/storage/offsite")
    path = "/nodes/n1/storage/offsite"
    (own,) = api("GET", f"{path}/content")
    other = next(iter(backups(node, "offsite", 100)))
    assert "rootfs:" in api("GET", "/nodes/n1/vzdump/extractconfig", volume=own["volid"])
    assert api("GET", "/nodes/n1/vzdump/extractconfig", volume=other) == 403
    assert api("DELETE", f"{path}/content/{other}") == 403
    assert api("POST", f"{path}/maintenance") == 403
    assert api("GET", f"{path}/maintenance")["verified"]
