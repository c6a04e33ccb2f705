"""A VM with a disk of every kind, for the tests of disk views and backups."""

from __future__ import annotations

import contextlib
import random
import subprocess
from pathlib import Path

from quorate.guests.qemu.config.drives import Drive
from quorate.guests.qemu.qmp.monitor import ask
from quorate.storage.storages import Storages
from tests.real.vms.support_vm import VMID
from tests.real.vms.support_writer import CLUSTER, writer_args

MIB = 1 << 20
DISKS = {"scsi0": "raw", "virtio1": "qcow2", "ide0": "raw"}


def add_disks(vm, formats=DISKS, mib=4, options=""):
    """Give the stopped VM more disks, half filled, and a socket for a writer; return their content by key."""
    values = {key: f"spare:{mib / 1024},format={form},discard=on" for key, form in formats.items()}
    values |= {key: value + options for key, value in values.items() if not key.startswith("ide")}
    args = f"{vm.config.current.values['args']} {writer_args()}"
    vm.call("PUT", "config", scsihw="virtio-scsi-single", args=args, boot="order=virtio0", **values)
    generator, contents = random.Random(1), {}
    for key, form in formats.items():
        runs = (generator.choice((generator.randbytes, bytes))(8 * CLUSTER) for _ in range(mib * 2))
        contents[key] = b"".join(runs)
        source = vm.host.settings.at("/content.raw")
        source.write_bytes(contents[key])
        subprocess.run(
            ["qemu-img", "convert", "-n", "-fraw", "-O", form, source, path_of(vm, key)], check=True
        )
    return contents


def path_of(vm, key, values=None):
    return Storages(vm.host).path(Drive.parse((values or vm.config.current.values)[key]).file)


def stored(vm, key, values=None):
    """Return the content of a disk according to qemu-img."""
    path, copy = path_of(vm, key, values), vm.host.settings.at("/content.raw")
    form = "qcow2" if path.endswith(".qcow2") else "raw"
    subprocess.run(["qemu-img", "convert", "-U", "-f", form, "-Oraw", path, copy], check=True)
    return copy.read_bytes()


def content(disk):
    """Read a disk of a view."""
    return b"".join(bytes(chunk.length if chunk.data is None else chunk.data) for chunk in disk.read())


def view_remains(vm):
    """List the nodes, exports and sockets of views."""
    settings = vm.host.settings
    nodes = [node["node-name"] for node in ask(settings, VMID, "query-named-block-nodes", {"flat": True})]
    exports = [export["id"] for export in ask(settings, VMID, "query-block-exports")]
    sockets = [path.name for path in settings.at("/run/qemu-server").glob("*.view*")]
    return [name for name in nodes if name.startswith("view-")] + exports + sockets


def children(pid):
    """List the child processes; not every kernel has /proc/PID/task/TID/children."""
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            if int(stat.read_text().rpartition(")")[2].split()[1]) == pid:
                found.append(int(stat.parent.name))
    return found


def only_child(pid):
    (child,) = children(pid)
    return child
