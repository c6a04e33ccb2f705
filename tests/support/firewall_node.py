"""A node in a directory, for tests of the firewall that load nothing."""

import json
from pathlib import Path

from quorate.base.clock import Clock
from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.firewall.report import Question, ask
from quorate.node.host import Host

VECTORS = json.loads((Path(__file__).parents[1] / "vectors" / "firewall.json").read_text())
SETUP = VECTORS["fw_setup"]
ENABLED = "[OPTIONS]\nenable: 1\n"
ADDRESSES = [{"local": "10.1.1.1", "prefixlen": 24}, {"local": "10.2.2.1", "prefixlen": 24}]


def run(argv, **_):
    """Stand in for ``ip``, and for ``nft --check`` on a kernel with all modules."""
    if argv[:3] == ["ip", "-json", "address"]:
        return Result(0, json.dumps([{"ifname": "vmbr0", "addr_info": ADDRESSES}]))
    if argv[:3] == ["ip", "-json", "route"]:
        return Result(0, json.dumps([{"dev": "vmbr0", "prefsrc": "10.1.1.1"}]))
    assert argv[:2] == ["nft", "--check"], argv
    return Result(0)


class FirewallNode:
    """Node n1 of the vectors' cluster, with their guests."""

    def __init__(self, root: Path) -> None:
        self.now = 1_800_000_000.0
        self.names = {"n1": ["10.1.1.1"]}
        self.settings = Settings(root=root)
        clock = Clock(now=lambda: self.now)
        self.host = Host(settings=self.settings, node="n1", run=run, lookup=self.lookup, clock=clock)
        self.write("corosync.conf", SETUP["corosync_conf"])
        ids = {}
        for key, kind, directory in (("vm", "qemu", "qemu-server"), ("ct", "lxc", "lxc")):
            for vmid, conf in SETUP[key].items():
                self.write(f"nodes/n1/{directory}/{vmid}.conf", f"net0: {conf['net0']}\n")
                ids[vmid] = {"node": "n1", "type": kind}
        self.write(".vmlist", json.dumps({"ids": ids}))
        (self.settings.mountpoint / "local").symlink_to("nodes/n1")

    def lookup(self, name):
        if name not in self.names:
            raise OSError(-2, "Name or service not known")
        return self.names[name]

    def write(self, path, text):
        file = self.settings.mountpoint / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(text if isinstance(text, bytes) else text.encode())

    def read(self, path):
        return (self.settings.mountpoint / path).read_text()

    def verdict(self, sender="outside", receiver="host", **packet):
        return ask(self.host, Question(sender=sender, receiver=receiver, **packet)).outcome.action
