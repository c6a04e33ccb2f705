"""One VM on a real QEMU, driven through the API, and put into any run state. Only /etc/pve is a stand-in."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from lab.waiting import wait_for
from quorate.guests.qemu.config.configuration import read_config
from quorate.guests.qemu.qmp.monitor import human_command, state_of
from quorate.guests.qemu.run import control
from quorate.guests.qemu.run.runtime import running_pid
from quorate.node.host import Host
from quorate.storage.storages import Storages
from tests.support.guests.vm_api import api as api
from tests.support.private_mounts import MS_REC, mount, private_mounts

VMID = 100
PATH = f"/nodes/n1/qemu/{VMID}"
SECONDS = 60
MS_SHARED = 1 << 20
TRACE = Path("/run/run-states.log")
"""QEMU logs every change of its run state here."""

PM_ENABLE, PM_CONTROL = 0x602, 0x604
POWER_BUTTON, WRITE_REQUEST = 0x100, 0x400
SLEEP, POWER_OFF = 0x2400, 0x2000
BOOT_SECTOR = bytes.fromhex(
    "fb ba0206 b80001 ef"  # sti; enable the power button in PM_ENABLE
    "f4 ba0206 ed f6c404 7412"  # loop: hlt; unless WRITE_REQUEST is set there, go to button
    "b80001 ef b80103 b90100 ba800a bb007c cd13"  # clear it; copy this sector into a hole of the disk
    "ba0006 ed f6c401 74db"  # button: unless it was pressed, go to loop
    "ba0406 b80020 ef ebd2"  # power off
).ljust(510, b"\0") + bytes.fromhex("55aa")
"""A guest that idles, writes to its disk on request, and powers off when its button is pressed."""


class VirtualMachine:
    """VM 100 with a qcow2 disk on the small storage 'disks'. The storage 'spare' is empty."""

    def __init__(self, api):
        self.api = api
        self.host = Host(settings=api.settings, node="n1")
        self.disks = api.settings.at("/disks")
        self._saved = (api.settings.mountpoint / "nodes", self.disks / "images", api.settings.at("/spare"))

    def create(self):
        args = f"-boot menu=off -trace runstate_set -D {TRACE}"
        options = {"memory": "16", "kvm": "0", "vga": "none", "balloon": "0", "args": args}
        self.api("POST", "/nodes/n1/qemu", vmid=str(VMID), virtio0="disks:0.01,format=qcow2", **options)
        Path("/run/boot").write_bytes(BOOT_SECTOR)
        write = ["qemu-io", "-c", "write -s /run/boot 0 512", self.disk_path()]
        subprocess.run(write, check=True, capture_output=True)
        for directory in self._saved:
            shutil.copytree(directory, f"/run/saved/{directory.name}")

    def reset(self):
        """Stop the VM and restore its config and volumes."""
        self.kill()
        self.free_storage()
        for base in self.disks.rglob("base-*"):
            subprocess.run(["chattr", "-i", base], check=False)  # a template's disk is immutable
        for directory in self._saved:
            shutil.rmtree(directory)
            copy = ["cp", "--archive", "--sparse=always", f"/run/saved/{directory.name}", directory]
            subprocess.run(copy, check=True)

    def kill(self):
        if (pid := self.pid) is not None:
            os.kill(pid, signal.SIGKILL)
            assert control.wait_for_end(pid, SECONDS)

    def call(self, method, path, **parameters):
        return self.api(method, f"{PATH}/{path}".rstrip("/"), **parameters)

    @property
    def pid(self):
        return running_pid(self.host.settings, VMID)

    @property
    def config(self):
        return read_config(self.host, VMID)

    @property
    def state(self):
        """QEMU's run state, or: stopped, hibernated, template, destroyed."""
        if self.pid is not None:
            return state_of(self.host.settings, VMID)
        if not (self.host.settings.mountpoint / f"nodes/n1/qemu-server/{VMID}.conf").exists():
            return "destroyed"
        values = self.config.current.values
        return "hibernated" if "vmstate" in values else "template" if "template" in values else "stopped"

    def times_resumed(self):
        """How often the current or last QEMU let its guest run."""
        return sum(line.endswith("(running)") for line in TRACE.read_text().splitlines())

    def disk_path(self):
        return Storages(self.host).path(self.config.current.values["virtio0"].partition(",")[0])

    def files(self):
        return sorted(path.name for root in self._saved[1:] for path in root.rglob("*") if path.is_file())

    def fill_storage(self, leave=0):
        stats = os.statvfs(self.disks)
        (self.disks / "filler").write_bytes(bytes(stats.f_bavail * stats.f_frsize - leave))

    def free_storage(self):
        (self.disks / "filler").unlink(missing_ok=True)

    def write_port(self, port, value):
        assert human_command(self.host.settings, VMID, f"o /h {port:#x} {value:#x}") == ""

    def wait_for_state(self, state):
        wait_for(lambda: self.state == state, timeout=SECONDS, what=state, seen=lambda: self.state)

    def wait_for_boot(self):
        def has_booted():
            value = human_command(self.host.settings, VMID, f"i /h {PM_ENABLE:#x}").split()[-1]
            return int(value, 16) == POWER_BUTTON

        wait_for(has_booted, timeout=SECONDS, what="the guest to boot")

    def enter(self, state):
        """Bring the stopped VM into a state."""
        if state == "prelaunch":
            self.call("PUT", "config", freeze="1")
        if state != "stopped":
            self.call("POST", "status/start")
        if state in ("running", "suspended", "shutdown", "io-error"):
            self.wait_for_boot()
        if state in ("paused", "postmigrate"):
            self.call("POST", "status/suspend")
        if state == "postmigrate":
            self.call("POST", "snapshot", snapname="paused", vmstate="1")
            self.call("DELETE", "snapshot/paused")
        elif state == "hibernated":
            self.call("POST", "status/suspend", todisk="1")
        elif state in ("suspended", "shutdown"):
            self.write_port(PM_CONTROL, SLEEP if state == "suspended" else POWER_OFF)
        elif state == "io-error":
            self.fill_storage()
            self.write_port(PM_ENABLE, POWER_BUTTON | WRITE_REQUEST)
        self.wait_for_state(state)


@pytest.fixture
def vm(api, monkeypatch):
    """The stopped VM, on a node whose /run is private."""
    settings = api.settings
    (settings.mountpoint / "storage.cfg").write_text(
        "".join(f"dir: {name}\n\tpath /{name}\n\tcontent images\n\n" for name in ("disks", "spare"))
    )
    monkeypatch.setattr(control, "require_stopped_elsewhere", lambda *_: None)
    monkeypatch.setattr(control, "POLL_SECONDS", 0.05)
    with private_mounts(), contextlib.ExitStack() as stack:
        # As systemd has it: what is unmounted here must also go in the namespace of a confined QEMU
        mount("none", Path("/"), flags=MS_REC | MS_SHARED)
        mount("none", Path("/run"), "tmpfs")
        for name in ("disks", "spare", "var"):
            settings.at(f"/{name}").mkdir(exist_ok=True)
        mount("none", settings.at("/disks"), "tmpfs", options="size=32m")
        for link, target in (("/proc", "/proc"), ("/run", "/run"), ("/var/run", "/run")):
            settings.at(link).symlink_to(target)
        machine = VirtualMachine(api)
        stack.callback(machine.kill)
        machine.create()
        yield machine
