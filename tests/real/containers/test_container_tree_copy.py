"""A copy in two rounds equals its source, whatever a container does to its files in between."""

import mmap
import os
import subprocess
from contextlib import ExitStack
from functools import partial

import pytest

from quorate.guests.lxc.config.options import mount_points
from quorate.guests.lxc.disks import tree_changes
from quorate.guests.lxc.disks.tree_copy import SOURCE, TARGET, TreeCopy, opened_volume
from quorate.guests.lxc.jail.sandbox import sandbox
from tests.real.containers.support_volumes import (
    DESCRIBE,
    SAMPLES,
    api as api,
    node as node,
    read_only_machine as read_only_machine,
    sh,
)

pytestmark = pytest.mark.usefixtures("read_only_machine")

FIRST = f"""{SAMPLES}
rm srv/sparse; mkdir one two to-file; touch to-file/x to-directory
head -c 4M /dev/urandom > unchanged; head -c 2M /dev/urandom > large
for name in same '#odd' one/f two/f shared; do echo $name | md5sum > $name; touch -d @1 $name; done
ln shared shared2
"""
CHANGES = """
for name in same ./#odd; do echo other | md5sum > $name; touch -d @1 $name; done
mv one three; mv two one
cp -p shared split; mv split shared2
cp -p large times; printf x | dd of=large bs=1 seek=999 conv=notrunc status=none
touch -r times large; rm times
rm -r to-file to-directory; touch to-file; mkdir to-directory
setfacl -b srv/acl; setfattr -x user.note srv/xattr; chown 100007 srv/fifo; rm srv/symlink; echo new > new
"""


@pytest.fixture
def volumes(node, monkeypatch):
    """The source's files, the sandbox, the target's files, and the copy."""
    monkeypatch.setattr(tree_changes, "LARGE_FILE", 1 << 20)
    monkeypatch.setattr(tree_changes, "CLOCK_SLACK", 0)
    node.create(rootfs="disks:0.03")
    node.create(101, rootfs="disks:0.03")
    with ExitStack() as stack:
        roots = [stack.enter_context(node.mounted(vmid)) for vmid in (100, 101)]
        source, target = (
            stack.enter_context(opened_volume(node.host, vmid, point, writable=vmid == 101))
            for vmid in (100, 101)
            for point in mount_points(node.values(vmid))
        )
        box = stack.enter_context(sandbox(node.host.settings, {SOURCE: source.fd, TARGET: target.fd}))
        copy = TreeCopy(node.host, "rootfs", speed=0, log=print)
        yield roots[0], box, roots[1], partial(copy.copy, source, box)


def test_last_round_finds_changes_that_keep_size_and_mtime_and_skips_the_rest(volumes):
    files, _, copied, copy = volumes
    sh(FIRST, files)
    sh("sleep 0.02")  # a tick of the file system's clock
    assert copy(is_live=True) > 6 << 20
    sh(CHANGES, files)
    assert copy() < 3 << 20
    assert sh(DESCRIBE, copied) == sh(DESCRIBE, files)


def test_write_through_a_dirty_memory_mapping_is_copied(volumes):
    files, _, copied, copy = volumes
    (files / "database").write_bytes(bytes(4096))
    with (files / "database").open("r+b") as file, mmap.mmap(file.fileno(), 0) as pages:
        pages[:3] = b"old"
        sh("sleep 0.02")
        copy(is_live=True)
        pages[:3] = b"new"
    copy()
    assert (copied / "database").read_bytes()[:3] == b"new"


def test_tool_in_the_sandbox_can_change_only_the_target(volumes, tmp_path):
    files, box, copied, _ = volumes
    (tmp_path / "secret").write_text("the node's")
    (files / "directory").symlink_to(tmp_path)
    os.mknod(files / "null", 0o20666, os.makedev(1, 3))

    def run(*argv):
        done = subprocess.run([*box.enter, *map(str, argv)], capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    source, target = (f"{box.directory}/{name}" for name in (SOURCE, TARGET))
    assert run("realpath", f"{source}/", f"{target}/").split() == [source, target]
    assert not os.path.lexists(box.directory)
    assert "Read-only file system" in run("touch", tmp_path / "new")
    assert "Read-only file system" in run("touch", f"{source}/new")
    assert "symbolic links" in run("cat", f"{source}/directory/secret")
    assert "Permission denied" in run("cat", f"{source}/null")
    assert (run("touch", f"{target}/new"), (copied / "new").exists()) == ("", True)


def test_command_is_refused_if_the_target_is_not_the_volume(volumes):
    _, box, _, _ = volumes
    subprocess.run([*box.enter, "umount", "--lazy", f"{box.directory}/{TARGET}"], check=True)
    done = subprocess.run([*box.enter, "echo", "ran"], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (125, "")
