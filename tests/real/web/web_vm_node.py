"""A node for browser tests that run VMs: pmxcfs, both API daemons, pvestatd and QEMU in their own namespaces.

Import the fixtures ``host`` and ``browser``. The test's thread and the browser join the node's network.
"""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from lab.waiting import wait_for
from tests.real.api.api_world import WorldHost
from tests.real.filesystem.pmxcfs_world import _CLONE_NEWNET, NODE, _libc, a_world
from tests.real.web.web_page import a_browser

VMS = f"/nodes/{NODE}/qemu"
ECHO_GUEST = bytes.fromhex(
    "fb bafd03 ec a801 7407"  # loop: sti; unless the serial port has a byte, go to keyboard
    "baf803 ec ee ebf0"  # echo it
    "b401 cd16 7503 f4 ebe7"  # keyboard: without a key, hlt and go to loop
    "b400 cd16 baf803 ee ebdd"  # write the key to the serial port
).ljust(510, b"\0") + bytes.fromhex("55aa")
"""A boot sector that copies its keyboard and serial input to the serial port."""

_MOUNTS = """set -e
mount --bind "$1/run" /run
mkdir /dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts /dev/pts
ln -s pts/ptmx /dev/ptmx
"""
_STATUS_DAEMON = """
import sys, syslog
from pathlib import Path
syslog.syslog = lambda *words: None
from quorate.base.settings import Settings
from quorate.statd.daemon import serve
serve(Settings(Path(sys.argv[1])), {})
"""
_QM = """#!{python}
import sys
from pathlib import Path
from quorate.base.settings import Settings
from quorate.cli.commands.qm.main import main
sys.exit(main(sys.argv[1:], Settings(Path({root!r}))))
"""
"""Consoles run ``qm``, which has to know this node's root."""
_STORAGES = "dir: local\n\tpath /var/lib/vz\n\tcontent iso,import,images\n\n"


class VmNode(WorldHost):
    """VM 100 ('web', in the pool 'web') exists. The storage 'local' takes disks, ISO images and imports."""

    def start(self):
        self.put(self.settings.mountpoint / "storage.cfg", _STORAGES.encode(), 0o640)
        for name in ("template/iso", "import"):
            self.settings.at(f"/var/lib/vz/{name}").mkdir(parents=True)
        self.settings.at("/var/run").symlink_to("../run")
        for name in ("/usr/share/OVMF", "/usr/bin"):
            self.settings.at(name).symlink_to(name)
        qm = self.settings.at("/commands/qm")
        qm.parent.mkdir()
        qm.write_text(_QM.format(python=sys.executable, root=self.inner_root))
        qm.chmod(0o755)
        self.extra += f"import os; os.environ['PATH'] = '{self.inner_root}/commands:/usr/sbin:/usr/bin'"
        super().start()
        with (self.root / "pvestatd.log").open("ab") as log:
            argv = [*self.command(_STATUS_DAEMON), self.inner_root]
            self.processes["pvestatd"] = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stderr=log)

    def close(self):
        for file in self.settings.at("/run/qemu-server").glob("*.pid"):
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                os.kill(int(file.read_text()), signal.SIGKILL)
        super().close()

    def call(self, method, path, /, **form):
        """Call the API as root@pam and return the data. Waits for a task, which must succeed."""
        reply = self.api(method, path, self.root_session(), form=form or None)
        assert reply.status == 200, (path, reply.reason, reply.body)
        if isinstance(reply.data, str) and reply.data.startswith("UPID:"):
            status = f"/nodes/{NODE}/tasks/{reply.data}/status"
            wait_for(lambda: self.call("GET", status)["status"] == "stopped", timeout=120, what=path)
            assert self.call("GET", status)["exitstatus"].startswith(("OK", "WARNINGS")), self.call(
                "GET", status
            )
        return reply.data

    def add_image(self, name):
        """Store ECHO_GUEST as a raw image of 1 MiB, and return its volume ID."""
        content, directory = ("iso", "template/iso") if name.endswith(".iso") else ("import", "import")
        self.settings.at(f"/var/lib/vz/{directory}/{name}").write_bytes(ECHO_GUEST.ljust(1 << 20, b"\0"))
        return f"local:{content}/{name}"


@pytest.fixture(scope="module")
def host():
    with a_world() as world, Path("/proc/thread-self/ns/net").open("rb") as outside:
        (world.root / "run").mkdir(mode=0o755)
        subprocess.run([*world.entering(), "sh", "-c", _MOUNTS, "sh", world.root], check=True, timeout=30)
        world.start("-l")
        node = VmNode(world)
        world.enter_network()
        try:
            node.start()
            yield node
        finally:
            assert _libc.setns(outside.fileno(), _CLONE_NEWNET) == 0
            node.close()


@pytest.fixture(scope="module")
def browser(host):
    with a_browser() as chromium:
        yield chromium
