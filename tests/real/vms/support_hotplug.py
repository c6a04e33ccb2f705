"""A guest that grants unplug requests through the chipset's ACPI registers, as an operating system would."""

from __future__ import annotations

import contextlib
import json
import re
import socket
import threading
from collections import Counter

import pytest

from quorate.guests.qemu.config.changes import pending_entries
from quorate.guests.qemu.hotplug import process
from quorate.guests.qemu.hotplug.live import reconcile_vm
from quorate.guests.qemu.qmp.monitor import ask, human_command
from tests.real.vms.support_vm import VMID

SOCKET = "/run/guest.qmp"
"""A second monitor, so that the guest does not compete with the product."""
PORTS = {"pc": (0xAE00, 0xAF00), "q35": (0xCC0, 0xCD8)}
"""Of the PCI and the CPU hot-plug registers."""
MEMORY_PORT = 0xA00
BUSES, CPUS, MODULES = 6, 2, 4
REMOVING, EJECT = 4, 8


class Guest:
    def __init__(self, vm):
        self.vm = vm
        self.machine = "pc"

    def start(self, **options):
        args = f"-qmp unix:{SOCKET},server=on,wait=off {self.vm.config.current.values['args']}"
        self.machine = options.get("machine", "pc")
        self.vm.call("PUT", "config", args=args, **options)
        self.vm.call("POST", "status/start")
        self.vm.wait_for_boot()

    def set(self, **options):
        """Change the config while the guest cooperates."""
        done = threading.Event()

        def cooperate():
            while not done.wait(0.02):
                self.grant_requests()

        thread = threading.Thread(target=cooperate)
        thread.start()
        try:
            self.vm.call("PUT", "config", **options)
        finally:
            done.set()
            thread.join()

    def grant_requests(self):
        pci, cpu = PORTS[self.machine]
        features = self.vm.config.current.values.get("hotplug", "")
        with self._ports() as port:
            for bus in range(BUSES):
                port("w", pci + 0x10, bus)
                if slots := port("w", pci + 4):
                    port("w", pci + 8, slots & -slots)
            units = [(cpu, 4, number) for number in range(CPUS) if "cpu" in features]
            units += [(MEMORY_PORT, 0x14, number) for number in range(MODULES) if "memory" in features]
            for base, flags, number in units:
                port("b" if (base, number) == (cpu, 0) else "w", base, number)  # leaves the legacy CPU mode
                if port("b", base + flags) & REMOVING:
                    port("b", base + flags, REMOVING)
                    port("b", base + flags, EJECT)

    def eject(self, slot):
        """Eject a device on i440fx's root bus without being asked."""
        with self._ports() as port:
            port("w", PORTS["pc"][0] + 0x10, 0)
            port("w", PORTS["pc"][0] + 8, 1 << slot)

    @property
    def devices(self):
        return {entry["name"] for entry in self.query("qom-list", path="/machine/peripheral")} - {"type"}

    @property
    def pending(self):
        entries = pending_entries(self.vm.config)
        return {entry["key"] for entry in entries if "pending" in entry or "delete" in entry} - {"boot"}

    def query(self, command, **arguments):
        return ask(self.vm.host.settings, VMID, command, arguments)

    def open_files(self):
        return {node["file"].rpartition("/")[2] for node in self.query("query-named-block-nodes", flat=True)}

    def hardware(self):
        """Every device with its properties and boot index, and the backends."""
        tree = human_command(self.vm.host.settings, VMID, "info qtree")
        facts = Counter(re.sub(r"#block\d+", "", line.strip()) for line in tree.splitlines())
        for name in self.devices:
            path = f"/machine/peripheral/{name}"
            if any(entry["name"] == "bootindex" for entry in self.query("qom-list", path=path)):
                facts[f"{name} boots as {self.query('qom-get', path=path, property='bootindex')}"] += 1
        facts.update(block["device"] for block in self.query("query-block"))
        facts.update(entry["name"] for entry in self.query("qom-list", path="/objects"))
        return facts

    def assert_survives_hibernation(self, *, after_reconciling=False):
        """A QEMU that is started from the config loads the state, and has the same hardware."""
        if after_reconciling:
            reconcile_vm(self.vm.host, VMID)
        before = self.hardware()
        self.vm.call("POST", "status/suspend", todisk="1")
        self.vm.call("POST", "status/start")
        after = self.hardware()
        assert (before - after, after - before) == (Counter(), Counter())

    @contextlib.contextmanager
    def _ports(self):
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(60)
            connection.connect(SOCKET)
            with connection.makefile("rw") as stream:

                def execute(command, arguments):
                    print(json.dumps({"execute": command, "arguments": arguments}), file=stream, flush=True)
                    return next(reply for reply in map(json.loads, stream) if "return" in reply)["return"]

                def port(size, address, value=None):
                    line = (
                        f"i /{size} {address:#x}" if value is None else f"o /{size} {address:#x} {value:#x}"
                    )
                    text = execute("human-monitor-command", {"command-line": line})
                    return int(text.split()[-1], 16) if value is None else None

                execute("qmp_capabilities", {})
                yield port


@pytest.fixture
def guest(vm):
    return Guest(vm)


@pytest.fixture
def impatient(monkeypatch):
    """Do not wait for a guest that will not respond."""
    monkeypatch.setattr(process, "UNPLUG_TIMEOUT", 0.0)
