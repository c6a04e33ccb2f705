"""A real qemu-ga in a sandbox that stands in for its guest.

It runs as an unprivileged user of this machine, who is root only in the sandbox's namespaces. It sees /usr
and a few files of its own. Commands that would reach the kernel's devices are disabled as well.
"""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import tempfile
from pathlib import Path

from lab.waiting import wait_for

NOBODY = 65534
DISABLED = """
guest-fsfreeze-freeze guest-fsfreeze-freeze-list guest-fsfreeze-thaw guest-fstrim guest-suspend-disk
guest-suspend-ram guest-suspend-hybrid guest-set-time guest-set-vcpus guest-set-memory-blocks
"""
FILES = {
    "etc/passwd": "root:x:0:0::/:/bin/sh\nalice:x:1000:1000::/:/bin/sh\n",
    "etc/shadow": "root:*:19000::::::\nalice:*:19000::::::\n",
    "etc/pam.d/chpasswd": "password required pam_unix.so sha512\n",
    "etc/os-release": "ID=sandbox\n",
    "dev/null": "",
    "dev/zero": "",
    "dev/full": "",
}
ENTER = """
hostname sandbox; ip link set lo up
mount --rbind /usr usr
for device in null zero full; do mount --bind /dev/$device dev/$device; done
exec chroot . qemu-ga -m unix-listen -p /run/agent -t /run -f /run/pid -b "$1"
"""


@contextlib.contextmanager
def sandboxed_agent(link: Path):
    """Run the agent behind the socket ``link``, and yield the root directory of its guest."""
    with tempfile.TemporaryDirectory(prefix="guest-") as directory:
        root = Path(directory)
        for name in ("usr", "run", "tmp", "sbin", "dev", "etc/pam.d"):
            (root / name).mkdir(parents=True)
        for name, text in FILES.items():
            (root / name).write_text(text)
        for path in (root, *root.rglob("*")):
            os.chown(path, NOBODY, NOBODY)
        for name in ("bin", "lib", "lib64"):
            (root / name).symlink_to(f"usr/{name}")
        namespaces = ["--map-root-user", "--mount", "--net", "--pid", "--uts", "--ipc", "--kill-child"]
        argv = ["unshare", *namespaces, "sh", "-ec", ENTER, "sh", ",".join(DISABLED.split())]
        with subprocess.Popen(
            argv, cwd=root, user=NOBODY, group=NOBODY, extra_groups=[], env={"PATH": "/usr/sbin:/usr/bin"}
        ) as process:
            try:
                wait_for(lambda: _listens(root / "run/agent"), timeout=60, what="the agent to listen")
                link.unlink(missing_ok=True)
                link.symlink_to(root / "run/agent")
                yield root
            finally:
                process.kill()


def _listens(path):
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(str(path)) == 0
