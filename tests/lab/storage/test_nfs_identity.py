"""Moved, restored, empty and read-only exports of the kernel's NFS server, and a cloned disk below LVM."""

import pytest

from lab import wait_for
from tests.lab.storage.support_disks import NodeApi, RefusedError, prepare, sh, troubles

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

NAS = "/nodes/n1/storage/nas"
DISK = "images/100/vm-100-disk-0.raw"
PROVE = """
import subprocess, sys
from quorate.base.settings import Settings
from quorate.node.host import Host
from quorate.storage.identity.proof import challenge
from quorate.storage.storages import Storages
name, volume, *targets = sys.argv[1:]
driver = Storages(Host(settings=Settings(), node="n1")).driver(name)
with challenge(driver, [driver.parse_name(volume)]) as proof:
    for preparation in targets:
        argv = ["unshare", "--mount", "sh", "-c", f"({preparation}) >&2; {proof.script}"]
        print(proof.difference(subprocess.run(argv, stdout=subprocess.PIPE, text=True).stdout.strip()))
"""


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.lab(nodes=1, kernel="uml", daemons=False) as lab:
        prepare(lab.nodes[0])
        lab.nodes[0].write_file("/etc/nfs.conf", "[nfsd]\ngrace-time=10\nlease-time=10\n")
        sh(lab.nodes[0], "mkdir /srv/nas; systemctl start rpcbind nfs-server")
        yield lab


@pytest.fixture(scope="module")
def api(lab):
    api = NodeApi(lab.nodes[0])
    with api.process:
        yield api


@pytest.fixture
def node(lab, api):
    """Has the storage 'nas' on the export 'old', with a disk of VM 100."""
    node = lab.nodes[0]
    sh(node, "mkdir -p /srv/nas/old")
    export(node, "rw")
    api("POST", "/storage", storage="nas", type="nfs", server="n1", export="/srv/nas/old")
    api("POST", f"{NAS}/content", vmid=100, filename="vm-100-disk-0.raw", size="1M")
    node.write_file("/etc/pve/qemu-server/100.conf", "scsi0: nas:100/vm-100-disk-0.raw\n")
    yield node
    sh(node, "systemctl stop pvestatd; rm -f /etc/pve/qemu-server/100.conf /etc/pve/storage.cfg")
    sh(node, "umount -a -l -t nfs,nfs4; rm -rf /srv/nas/*")


def export(node, mode):
    sh(node, f"exportfs -o {mode},no_root_squash,no_subtree_check 10.77.0.0/24:/srv/nas; exportfs -f")


def mounted(node):
    return sh(node, "findmnt -rno SOURCE -t nfs,nfs4 || true")


def test_wrong_mount_is_replaced_unless_it_is_busy_or_newer(node, api):
    sh(node, f"cd /srv/nas; cp -a old new; touch -d '1 hour ago' new/{DISK}")
    sh(node, "sed -i s,nas/old,nas/new, /etc/pve/storage.cfg")  # as if another node had added it again
    with pytest.raises(RefusedError, match=r"instead of 'n1:/srv/nas/new'.*disk-0.raw' is older"):
        api("GET", f"{NAS}/content")
    sh(node, f"touch /srv/nas/new/{DISK}")
    sh(node, "systemd-run -u user --service-type=exec --working-directory=/mnt/pve/nas sleep 3600")
    with pytest.raises(RefusedError, match="it is in use"):
        api("GET", f"{NAS}/content")
    node.systemctl("stop", "user")
    assert len(api("GET", f"{NAS}/content")) == 1
    assert mounted(node) == "n1:/srv/nas/new"


def test_restored_export_is_mounted_again_and_an_empty_one_is_refused(node, api):
    sh(node, "cd /srv/nas; cp -a old copy; rm -r old; mv copy old")
    assert len(api("GET", f"{NAS}/content")) == 1
    sh(node, "cd /srv/nas; cp -a old copy; rm -r old; mkdir old")
    with pytest.raises(RefusedError, match="pvesm accept nas"):
        api("GET", f"{NAS}/content")
    assert "marker" in node.run(["pvesm", "status"]).stderr
    assert sh(node, "ls -A /srv/nas/old") == ""
    api("POST", f"{NAS}/accept")
    assert api("GET", f"{NAS}/content") == []


def test_relocation_needs_a_current_copy(node, api):
    with pytest.raises(RefusedError, match="pvesm relocate nas"):
        api("PUT", "/storage/nas", export="/srv/nas/new")
    with pytest.raises(RefusedError, match="Nothing is changed"):
        api("PUT", "/storage/nas", options="vers=9")
    for step, problem in {
        "true": "unable to mount",
        "mkdir new": "disk-0.raw' is missing",
        "cp -a old/* new": "hidden file",
        f"cp -a old/. new; truncate -s 1 new/{DISK}": "is shorter",
    }.items():
        sh(node, f"cd /srv/nas; {step}")
        with pytest.raises(RefusedError, match=problem):
            api("POST", f"{NAS}/relocate", export="/srv/nas/new")
    sh(node, "cd /srv/nas; cp -a old/. new; pvesm relocate nas --export /srv/nas/new")
    assert mounted(node) == "n1:/srv/nas/new"
    assert len(set(sh(node, "find /srv/nas -name '.quorate*' -printf '%f '").split())) == 2
    api("DELETE", "/storage/nas")
    assert mounted(node) == ""


def test_status_daemon_reports_a_read_only_export_and_unmounts_a_removed_one(node, api):
    export(node, "ro")
    assert "warning: storage 'nas': it is read-only" in node.run(["pvesm", "status"]).stderr
    assert len(troubles(api, "STORAGE_READ_ONLY")) == 1
    script = (
        PROVE.partition("with challenge")[0] + "try: driver.check_writable()\nexcept Exception as e: print(e)"
    )
    assert "Read-only file system" in node.python(script, "nas", "")
    node.systemctl("start", "pvestatd")
    wait_for(lambda: api("GET", f"{NAS}/status").get("read-only"), timeout=300, period=3, what="the report")
    sh(node, "rm /etc/pve/storage.cfg")
    wait_for(lambda: not mounted(node), timeout=300, period=3, what="the unmount")


def test_proof_passes_on_a_second_client_and_fails_on_a_copy(node):
    sh(
        node,
        """cd /srv/nas; cp -a old copy; mkdir -p /mnt/peer
        mount -o vers=3,nolock,nosharecache,actimeo=3600 n1:/srv/nas/old /mnt/peer
        mv old/images away; ls /mnt/peer; test ! -e /mnt/peer/images; mv away old/images""",
    )
    targets = [f"mount --bind {path} /mnt/pve/nas" for path in ("/mnt/peer", "/srv/nas/copy")]
    same, copy = node.python(PROVE, "nas", "100/vm-100-disk-0.raw", *targets).splitlines()
    assert (same, "does not appear" in copy) == ("None", True)


def test_proof_fails_on_a_clone_of_a_volume_group(node, api):
    sh(node, "vgcreate san /dev/sda")
    api("POST", "/storage", storage="san", type="lvm", vgname="san", shared=1)
    clone = "dd if=/dev/sda of=/dev/sdb bs=1M count=2 conv=fsync; wipefs -a /dev/sda; udevadm settle"
    same, cloned = node.python(PROVE, "san", "vm-100-disk-0", "true", clone).splitlines()
    assert (same, "has WWID" in cloned) == ("None", True), cloned


def test_server_changes_its_address_while_the_storage_is_disabled(node, api):
    """A mount that outlives its address blocks NFS 4 mounts of the same server at the new one."""
    sh(node, "ip address add 10.77.0.99/32 dev lo")
    api("POST", f"{NAS}/relocate", server="10.77.0.99")
    assert mounted(node) == "10.77.0.99:/srv/nas/old"
    api("PUT", "/storage/nas", disable=1)
    sh(node, "umount /mnt/pve/nas; ip address del 10.77.0.99/32 dev lo")
    api("POST", f"{NAS}/relocate", server="n1")
    api("PUT", "/storage/nas", disable=0)
    assert len(api("GET", f"{NAS}/content")) == 1
