"""A node with storages of several kinds, below a directory of the test's own."""

import json
import subprocess

import pytest

from quorate.base.settings import Settings
from quorate.node.host import Host
from quorate.storage.backends.files import shares
from quorate.storage.storages import Storages

MIB = 1 << 20


@pytest.fixture
def world(tmp_path, monkeypatch):
    def refuse(server, port):
        raise ConnectionRefusedError(111, "Connection refused")

    monkeypatch.setattr(shares, "connect", refuse)
    settings = Settings(root=tmp_path / "root")
    (settings.mountpoint / "nodes/n1").mkdir(parents=True)
    (settings.mountpoint / "local").symlink_to("nodes/n1")
    (settings.mountpoint / "storage.cfg").write_text(
        "dir: files\n\tpath /files\n\n"
        "dir: all\n\tpath /all\n\tshared 1\n\tformat qcow2\n\n"
        "dir: strict\n\tpath /none\n\tcreate-base-path 0\n\n"
        "dir: cds\n\tpath /cds\n\tcontent iso\n\n"
        "dir: off\n\tpath /off\n\tdisable\n\ndir: far\n\tpath /far\n\tnodes n2\n\n"
        "dir: share\n\tpath /share\n\tis_mountpoint yes\n\n"
        "nfs: nas\n\tpath /nas\n\tserver nas\n\texport /x\n\n"
        "iscsidirect: group\n\ttarget t\n"
    )
    proc = settings.at("/proc/mounts")
    proc.parent.mkdir()
    proc.write_text("proc /proc proc rw 0 0\n")
    return settings.root, Storages(Host(settings=settings, node="n1"))


def told(path):
    text = subprocess.run(["qemu-img", "info", "--output=json", path], capture_output=True, check=True).stdout
    return json.loads(text)
