"""What the kernel's NFS server does with the image locks of a client that lost power."""

import time

import pytest

from lab import wait_for

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

VERSIONS = ("3", "4.2")
LEASE_SECONDS = 90
PROBE = """
import sys
from pathlib import Path
from quorate.guests.qemu.disks.image_locks import _is_locked
print(*(_is_locked(Path(path)) for path in sys.argv[1:]))
"""
HOLD = """
import fcntl, struct, sys, time
files = [open(path, "r+b") for path in sys.argv[1:]]
for file in files:  # as QEMU does for a VM's disk: it writes, and denies others to write
    for byte in (101, 201):
        fcntl.fcntl(file, fcntl.F_OFD_SETLK, struct.pack("hhqqi4x", fcntl.F_RDLCK, 0, byte, 1, 0))
time.sleep(3600)
"""


def sh(node, script):
    return node.run(["sh", "-ec", script], timeout=300).stdout


def image(version):
    return f"/mnt/{version}/{version}.raw"


def mount_all(node, server):
    for version in VERSIONS:
        options = f"vers={version},nosharecache"
        sh(
            node,
            f"mkdir -p /mnt/{version}; mount -t nfs -o {options} {server.address()}:/srv/nas /mnt/{version}",
        )


def probe(node):
    """Return by version whether a start would find the image locked."""
    results = node.python(PROBE, *map(image, VERSIONS), timeout=300).split()
    return {version: result == "True" for version, result in zip(VERSIONS, results, strict=True)}


def server_holds_lock(server, version):
    inode = sh(server, f"stat -c %i /srv/nas/{version}.raw").strip()
    return f":{inode} 201 201" in server.read_file("/proc/locks")


def can_write(node, version, locking):
    options = f"driver=raw,file.filename={image(version)},file.locking={locking}"
    done = node.run(["qemu-io", "--image-opts", options, "-c", "write 0 4k"], check=False, timeout=300)
    assert done.returncode == 0 or 'Failed to get "write" lock' in done.stderr, done.stderr
    return done.returncode == 0


def test_dead_clients_lock_lasts_for_the_lease_with_v4_and_beyond_it_with_v3(new_lab):
    client, server = new_lab(nodes=2, kernel="uml", daemons=False).nodes
    sh(server, "mkdir /srv/nas; echo '/srv/nas *(rw,no_root_squash,no_subtree_check)' > /etc/exports")
    sh(
        server,
        "printf '[nfsd]\\ngrace-time=10\\n' > /etc/nfs.conf; cd /srv/nas; truncate -s 1M 3.raw 4.2.raw",
    )
    server.systemctl("start", "nfs-server")
    assert int(server.read_file("/proc/fs/nfsd/nfsv4leasetime")) == LEASE_SECONDS
    for node in (client, server):  # the server is the second client
        mount_all(node, server)
    for version in VERSIONS:
        wait_for(
            lambda v=version: can_write(client, v, "on"), timeout=300, what="the end of the grace period"
        )
    client.write_file("/root/hold.py", HOLD)
    client.run(["systemd-run", "python3", "-S", "/root/hold.py", *map(image, VERSIONS)])
    wait_for(lambda: server_holds_lock(server, "4.2"), timeout=120, period=2, what="the client's locks")

    client.power_cut()
    died = time.monotonic()
    assert not can_write(server, "4.2", "on")
    assert can_write(server, "4.2", "off")
    # A server may hide an NFS 3 lock from other clients' tests. What matters is that we see what QEMU sees.
    assert probe(server) == {"4.2": True, "3": not can_write(server, "3", "on")}
    wait_for(
        lambda: can_write(server, "4.2", "on"), timeout=4 * LEASE_SECONDS, period=5, what="the lease to end"
    )
    print(f"\nNFS 4.2 released the lock {time.monotonic() - died:.0f} s after the power loss")
    assert server_holds_lock(server, "3")
    sh(server, "umount /mnt/3 /mnt/4.2")
