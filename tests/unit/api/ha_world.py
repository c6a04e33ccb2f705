"""The files of a three-node cluster in a directory, for tests of the HA operations and ``ha-manager``."""

import json
import time

from quorate.base.settings import Settings
from quorate.config.availability.ha_files import parse_config

GUESTS = {100: ("n1", "qemu"), 101: ("n2", "qemu"), 102: ("n1", "lxc"), 103: ("n1", "qemu")}
TEMPLATE = 103


class HaWorld:
    def __init__(self, root):
        self.settings = Settings(root=root)
        self.write(
            "storage.cfg", "dir: local\n\tpath /l\n\ndir: nas\n\tpath /n\n\tshared 1\n\tcontent images\n"
        )
        for vmid, (node, kind) in GUESTS.items():
            directory = "qemu-server" if kind == "qemu" else "lxc"
            self.write(f"nodes/{node}/{directory}/{vmid}.conf", "template: 1\n" if vmid == TEMPLATE else "")
        (self.settings.mountpoint / "local").symlink_to("nodes/n1")
        ids = {vmid: {"node": node, "type": kind} for vmid, (node, kind) in GUESTS.items()}
        self.write(".vmlist", json.dumps({"version": 1, "ids": ids}))
        self.set_members(n1=True, n2=True, n3=True)

    def set_members(self, **online):
        nodes = {name: {"id": int(name[1:]), "online": int(state)} for name, state in online.items()}
        members = {"nodename": "n1", "cluster": {"name": "lab", "quorate": 1}, "nodelist": nodes}
        self.write(".members", json.dumps(members))

    def set_manager(self, services=(), **more):
        status = {
            "master_node": "n1",
            "timestamp": int(time.time()),
            "node_status": dict.fromkeys(("n1", "n2", "n3"), "online"),
            "service_status": {sid: {"uid": sid, **service} for sid, service in dict(services).items()},
        }
        self.write("ha/manager_status", json.dumps(status | more))

    def set_agent(self, node, state="active", **more):
        status = {"state": state, "mode": "active", "timestamp": int(time.time())}
        self.write(f"nodes/{node}/lrm_status", json.dumps(status | more))

    def write(self, path, text):
        file = self.settings.mountpoint / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def read(self, path):
        file = self.settings.mountpoint / path
        return file.read_text() if file.exists() else ""

    def config(self):
        return parse_config(
            **{name: self.read(f"ha/{name}.cfg") for name in ("resources", "rules", "groups")}
        )


def running(node):
    return {"state": "started", "node": node, "running": 1}
