"""A pool's user takes the ID of a destroyed VM, through pveproxy."""

import json

import pytest

from lab import wait_for
from lab.cluster import wait_api
from tests.lab.ha.support_health import limited_api, sh

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

VMS, STORAGE = "/nodes/n1/qemu", "/nodes/n1/storage/local"


def test_backups_follow_their_guest_and_not_its_id(new_lab):
    node = new_lab(nodes=1).node("n1")
    wait_api(node)
    sh(node, "pvesh set /cluster/notifications/matchers/default-matcher --disable 1")
    sh(node, "pvesm set local --content images,backup; pveum pool add team")
    sh(node, "qm create 100 --kvm 0 --memory 32 --scsi0 local:0.004; vzdump 100; vzdump 100; qm destroy 100")
    api = limited_api(node, "dave@pve", PVEVMAdmin="/pool/team", PVEDatastoreUser="/storage/local")

    def run(method, path, **values):
        status = f"/nodes/n1/tasks/{api(method, path, **values)}/status"
        assert wait_for(lambda: api("GET", status).get("exitstatus"), timeout=120, what=path) == "OK"

    def visible():
        return [each["volid"] for each in api("GET", f"{STORAGE}/content", content="backup")]

    def stored():
        listing = sh(node, f"pvesh get {STORAGE}/content --content backup --output-format json")
        return [each["volid"] for each in json.loads(listing)]

    old = stored()
    assert len(old) == 2
    run("POST", VMS, vmid=100, pool="team", kvm=0, memory=32, scsi0="local:0.004")
    assert visible() == []
    assert api("POST", VMS, vmid=100, archive=old[0], force=1) == 403
    assert api("DELETE", f"{STORAGE}/content/{old[0]}") == 403
    sh(node, "pvesm set local --prune-backups keep-last=2")
    for _ in range(2):  # the former guest's do not count towards the limit
        run("POST", "/nodes/n1/vzdump", vmid=100, storage="local", remove=0)
    run("DELETE", f"{STORAGE}/prunebackups", vmid=100, **{"prune-backups": "keep-last=1"})
    (own,) = visible()
    assert stored() == [*old, own]
    run("POST", VMS, vmid=100, archive=own, force=1)
    run("DELETE", f"{VMS}/100")

    sh(node, f"qmrestore {old[0]} 100")
    api = limited_api(node, "erin@pve", PVEVMAdmin="/vms/100", PVEDatastoreUser="/storage/local")
    assert visible() == old
    assert "100.json' is damaged" in sh(node, "echo x > /etc/pve/backup-owners/100.json; vzdump 100 2>&1")
    assert "100.json' cannot be parsed" in sh(node, "pvecm doctor || true")


def test_guest_without_backups_leaves_no_record(new_lab):
    node = new_lab(nodes=1).node("n1")
    wait_api(node)
    sh(node, "pveum pool add team")
    api = limited_api(node, "dave@pve", PVEVMAdmin="/pool/team")
    api("POST", VMS, vmid=100, pool="team", kvm=0)
    wait_for(lambda: api("GET", f"{VMS}/100/config") != 403, timeout=120, what="the VM in its pool")
    assert sh(node, "ls /etc/pve/backup-owners").split() == ["100.json"]
    sh(node, "qm destroy 100")
    assert sh(node, "ls /etc/pve/backup-owners").split() == []
