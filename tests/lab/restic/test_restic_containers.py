"""Containers in a repository come back as they do from an archive."""

import pytest

from tests.lab.containers.support_running_containers import Ct
from tests.lab.ha.support_health import sh
from tests.lab.restic.support_restic import (
    FAILED_TASKS,
    backups,
    restic,
    restic_node,
    volid_in,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

FILL = r"""
cd /srv/samples; echo saved > /data/file; chown 7:8 /data/file; touch /tmp/scratch a.skip
mkfifo fifo; ln -s ../gone link; ln -s "$(printf 'caf\351')" latin; touch "$(printf 'n\351\nx')"
echo setuid > setuid; chown 5:6 setuid; chmod 6755 setuid; mkdir -m 1777 sticky
echo end | dd of='last[log]*' bs=1M seek=300; chown 9:9 last*; ln last* second; truncate -s 9M /tmp/sparse
"""
DESCRIBE = """
cd /proc/$(lxc-info -n {} -pH)/root
for f in . srv/samples srv/samples/* data data/file; do
    case $f in .|*.skip) continue;; esac
    stat -c '%N %F %u:%g %a %h %t:%T %Y' "$f"; [ ! -f "$f" ] || cksum < "$f"
done | cat -v
getfattr -hd -m - -e hex srv/samples/*; du -k srv/samples/s[ep][ca]*
"""


@pytest.fixture(scope="module")
def node(laboratories):
    with restic_node(laboratories) as node:
        yield node


def describe(node, vmid):
    return sh(node, DESCRIBE.format(vmid))


def test_files_keep_their_metadata_also_in_another_id_map(node):
    sh(node, "mkdir -m 751 /srv/host; echo kept > /srv/host/file")
    ct = Ct(node, 200).create(
        "--mp0", "local:0.05,mp=/data,backup=1", "--mp1", "/srv/host,mp=/host", "--start", "1"
    )
    ct.sh(FILL)
    sh(
        node,
        f"cd /proc/{ct.init()}/root/srv/samples; setfacl -m u:100003:r second; setfacl -dm g:100004:w sticky",
    )
    volid = volid_in(sh(node, "vzdump 200 --storage repo --exclude-path '*.skip'"))
    sh(node, f"pvesm verify-backup {volid}; pct restore 201 {volid} --start 1")
    assert describe(node, 201) == describe(node, 200)
    assert "system.posix_acl_default" in describe(node, 201)
    assert not Ct(node, 201).sh("find /tmp /srv -name scratch -o -name '*.skip' -o -size 9216k")
    assert sh(node, "stat -c '%a %u' /srv/host; cat /srv/host/*").split() == ["751", "0", "kept"]

    sh(node, "vzdump 200 --storage local")
    for vmid, source in ((202, volid), (203, "/var/lib/vz/dump/*-200-*.tar")):
        sh(node, f"pct restore {vmid} {source} --unprivileged 0 --start 1")
    assert describe(node, 202) == describe(node, 203)


def test_device_needs_a_privileged_container_and_files_need_room(node, allow_warnings):
    allow_warnings(FAILED_TASKS)
    ct = Ct(node, 210).create("--unprivileged", "0", "--start", "1")
    sh(
        node,
        f"cd /proc/{ct.init()}/root; mknod device c 1 3; head -c 20M /dev/urandom > big; cd; pct stop 210",
    )
    volid = volid_in(sh(node, "vzdump 210 --storage repo"))
    sh(node, f"pct restore 211 {volid} --start 1")
    assert Ct(node, 211).sh("stat -c %t:%T /device") == "1:3"
    restore = f"pct restore 212 {volid} --unprivileged 1"
    assert "ignore-unpack-errors" in sh(node, restore, fails=True)
    assert "does not fit" in sh(node, f"{restore} --ignore-unpack-errors 1 --rootfs local:0.015", fails=True)
    sh(node, "install -d -o 100000 /var/lib/vz/images/212/mine.subvol")
    assert "would overwrite" in sh(
        node, f"{restore} --rootfs local:1 --mp0 local:212/mine.subvol,mp=/srv", fails=True
    )
    assert "qmrestore" not in sh(node, f"{restore} --ignore-unpack-errors 1")
    assert "pct restore" in sh(node, f"qmrestore {volid} 213", fails=True)


def test_file_that_changes_with_the_same_size_and_mtime_is_saved(node):
    ct = Ct(node, 220).create("--start", "1")
    for text in ("one", "two"):
        ct.sh(f"echo {text} 1<> /file; touch -d @1000 /file")
        volid = volid_in(sh(node, "vzdump 220 --storage repo --mode stop"))
    sh(node, f"pct restore 221 {volid} --start 1")
    assert Ct(node, 221).sh("cat /file") == "two"


def test_snapshot_that_lacks_a_file_is_no_backup(node, allow_warnings):
    allow_warnings(FAILED_TASKS)
    ct = Ct(node, 230).create("--start", "1")
    sh(node, f"install -m 600 /etc/hostname /proc/{ct.init()}/root/foreign; pct stop 230")
    assert "/rootfs/foreign" in sh(node, "vzdump 230 --storage repo", fails=True)
    assert "lxc-230" in sh(node, f"{restic()} snapshots")
    assert backups(node, vmid=230) == {}
