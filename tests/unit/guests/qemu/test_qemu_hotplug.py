"""The hot-plug planner and engine, against a model of QEMU that fails or is killed at every call."""

from __future__ import annotations

import itertools
from contextlib import suppress
from functools import cache

import pytest

from quorate.config.guest import GuestFile
from quorate.guests.qemu.config.changes import coming, put_pending
from quorate.guests.qemu.config.drives import Drive
from quorate.guests.qemu.hardware.context import NodeFacts
from quorate.guests.qemu.hotplug.describing import hardware_of
from quorate.guests.qemu.hotplug.engine import Engine, Journal, StepError, may_be_outdated, pending_keys
from quorate.guests.qemu.hotplug.parts import BOOT_INDEX, NO_BOOT, Kind
from quorate.guests.qemu.hotplug.plan import Action, DeferredError, next_step
from quorate.guests.qemu.run.command import describe

NODE = NodeFacts(kvm=True, processors=8, path_of=lambda volume: f"/{volume}", qemu=(10, 0, 0))
NIC = "virtio=BC:24:11:00:00:01,bridge=lan"
BASE = {
    "meta": "creation-qemu=10.0.0,ctime=1",
    "layout": "standard",
    "ostype": "l26",
    "scsihw": "virtio-scsi-single",
    "boot": "ndc",
    "bootdisk": "scsi0",
    "scsi0": "s:100/vm-100-disk-0.raw,iothread=1",
    "ide2": "s:iso/a.iso,media=cdrom",
    "net1": NIC,
    "hotplug": "network,disk,usb,cpu,memory",
    "numa": "1",
    "cores": "4",
    "vcpus": "3",
    "memory": "2048",
}
NEW_DISK = "s:100/vm-100-disk-1.raw,iothread=1"


def hardware(conf):
    return _hardware(frozenset(conf.items()))


@cache
def _hardware(conf):
    return hardware_of(describe(100, dict(conf), NODE))


class KilledError(Exception):
    pass


class ModelVm:
    """Enforces QEMU's rules. The call number ``at`` is refused, or the worker dies before or after it."""

    def __init__(self, conf):
        self.text = "".join(f"{key}: {value}\n" for key, value in conf.items())
        self.parts = {part.name: dict(part.arguments) for part in hardware(conf).parts}
        self.settings = dict(conf)
        self.active = {Drive.parse(conf[key]).file for key in ("scsi0", "ide2")}
        self.journal, self.requested, self.freed = Journal(), set(), []
        self.calls, self.at, self.fault, self.cooperates = 0, None, None, True

    def __getattr__(self, name):
        action = getattr(type(self), f"_do_{name}")

        def call(*arguments):
            self.calls += 1
            fault = self.fault if self.calls == self.at else None
            if fault == "refused" and not name.startswith(("save", "wait")):
                raise StepError("refused")
            if fault in ("refused", "killed before"):
                raise KilledError
            result = action(self, *arguments)
            if fault == "killed after":
                raise KilledError
            return result

        return call

    def describe(self, conf):
        return hardware(conf)

    def run_state(self):
        return "running"

    def present(self):
        return frozenset(self.parts)

    def _do_check(self, key, value):
        pass

    def _do_add(self, part, conf):
        if part.name in self.parts:
            raise StepError("duplicate ID")
        if part.kind is Kind.DEVICE:
            assert all(each.name in self.parts for each in hardware(conf).with_backends(part)[:-1])
            assert part.parent in ("", "pci") or (Kind.DEVICE, part.parent) in self.parts
            self._require_free(part.arguments.get(BOOT_INDEX, NO_BOOT))
        if part.kind is Kind.DRIVE:
            self.active.add(part.arguments["file"][1:])
        self.parts[part.name] = dict(part.arguments)

    def _do_set_up(self, device, conf):
        assert device.name in self.parts

    def _do_request_removal(self, device):
        self.requested.add(device.id)
        if self.cooperates or not device.needs_guest:
            self.grant()

    def _do_wait_for_removal(self, parts):
        return not any(part.name in self.parts for part in parts)

    def _do_remove(self, backend):
        users = [values for (kind, _), values in self.parts.items() if kind is Kind.DEVICE]
        assert not any(backend.id in values.values() for values in users), "removed a backend in use"
        self.parts.pop(backend.name, None)

    def _do_update(self, step):
        self.settings[step.key] = step.value
        if drive := step.after.find(Kind.DRIVE, f"drive-{step.key}"):
            self.parts[drive.name] = dict(drive.arguments)
            self.active.add(drive.arguments["file"][1:])

    def _do_set_boot_index(self, device, index):
        self._require_free(index)
        self.parts[Kind.DEVICE, device].pop(BOOT_INDEX, None)
        if index != NO_BOOT:
            self.parts[Kind.DEVICE, device][BOOT_INDEX] = index

    def _do_release(self, step):
        if step.key in ("scsi0", "scsi1", "ide2") and step.key in step.old:
            volume = Drive.parse(step.old[step.key]).file
            if volume not in step.new.get(step.key, ""):
                assert volume not in self.open_volumes(), "deactivated an open volume"
                self.active.discard(volume)

    def _do_save_journal(self, journal):
        self.journal = journal

    def _do_save_config(self, file, doomed):
        assert self.open_volumes().isdisjoint(doomed), "deleted an open volume"
        self.text = file.to_text()
        self.freed += doomed

    def _require_free(self, index):
        if index != NO_BOOT and any(values.get(BOOT_INDEX) == index for values in self.parts.values()):
            raise StepError("boot index in use")

    def open_volumes(self):
        return {values["file"][1:] for (kind, _), values in self.parts.items() if kind is Kind.DRIVE}

    def grant(self):
        for (kind, name), values in list(self.parts.items()):
            if kind is Kind.DEVICE and not self.requested.isdisjoint({name, values.get("bus", "")[:-2]}):
                del self.parts[kind, name]
                self.parts.pop((Kind.DRIVE, values.get("drive")), None)
        self.requested.clear()

    @property
    def file(self):
        return GuestFile(self.text, 100)

    def engine(self):
        return Engine(self, 100, self.file, self.journal)

    def request(self, values=None, delete=(), revert=()):
        file = self.file
        put_pending(file, values or {}, delete, revert)
        self.text = file.to_text()

    def apply(self):
        engine = self.engine()
        engine.apply(pending_keys(self.file))
        return engine.outcome

    def assert_agrees(self):
        """QEMU is what a start from the current config would make it, but for unused I/O threads."""
        conf = dict(self.file.current.values)
        expected = {part.name: dict(part.arguments) for part in hardware(conf).parts}
        actual = {
            name: each for name, each in self.parts.items() if name in expected or "iothread-" not in name[1]
        }
        assert actual == expected
        assert self.open_volumes() == self.active
        assert self.journal.key is None


CHANGES = {
    "add a disk": ({"scsi1": NEW_DISK}, ()),
    "delete a disk for good": ({}, ("!scsi0",)),
    "replace a disk": ({"scsi0": NEW_DISK}, ()),
    "limit a disk": ({"scsi0": f"{BASE['scsi0']},iops=5"}, ()),
    "change a CD": ({"ide2": "s:iso/b.iso,media=cdrom"}, ()),
    "add a NIC that boots first": ({"net0": NIC}, ()),
    "delete a NIC": ({}, ("net1",)),
    "replace a NIC": ({"net1": NIC.replace("virtio", "e1000")}, ()),
    "add USB": ({"usb0": "spice"}, ()),
    "remove the tablet": ({"tablet": "0"}, ()),
    "add vCPUs": ({}, ("vcpus",)),
    "remove vCPUs": ({"vcpus": "1"}, ()),
    "add memory": ({"memory": "3072"}, ()),
    "remove memory": ({"memory": "1024"}, ()),
}


def requested(change):
    vm = ModelVm(BASE)
    vm.request(*CHANGES[change])
    return vm


def wishes(vm):
    return {key: value for key, value in coming(vm.file).items() if not key.startswith("unused")}


@pytest.mark.parametrize("change", CHANGES)
def test_config_and_qemu_agree_after_a_fault_at_any_call(change):
    clean = requested(change)
    wanted, outcome = wishes(clean), clean.apply()
    assert (outcome.failed, outcome.deferred, pending_keys(clean.file)) == ({}, {}, [])
    clean.assert_agrees()
    for at, fault in itertools.product(
        range(1, clean.calls + 1), ("refused", "killed before", "killed after")
    ):
        vm = requested(change)
        vm.at, vm.fault = at, fault
        with suppress(KilledError):
            assert vm.apply().failed, (at, fault)
        if may_be_outdated(vm.file, vm.journal):
            vm.engine().reconcile()
        vm.assert_agrees()
        assert wishes(vm) == wanted
        vm.apply()
        vm.engine().reconcile()
        assert (vm.text, vm.parts, vm.journal) == (clean.text, clean.parts, Journal()), (at, fault)


@pytest.mark.parametrize("is_reverted", [False, True])
@pytest.mark.parametrize(
    "change", [name for name in CHANGES if name.startswith(("del", "rep", "remove v", "remove m"))]
)
def test_late_unplug_is_recorded_or_undone(change, is_reverted):
    vm = requested(change)
    vm.cooperates, before, keys = False, vm.text, pending_keys(vm.file)
    assert "has not released" in vm.apply().failed[keys[0]]
    vm.engine().reconcile()
    vm.assert_agrees()
    assert (vm.text, vm.freed) == (before, [])
    vm.request(revert=keys if is_reverted else ())
    vm.grant()
    assert may_be_outdated(vm.file, vm.journal)
    vm.engine().reconcile()
    vm.assert_agrees()
    assert (dict(vm.file.current.values) == BASE) == is_reverted
    assert pending_keys(vm.file) == (keys if change.startswith("remove") and not is_reverted else [])


@pytest.mark.parametrize(
    ("conf", "key", "value", "reason"),
    [
        ({"hotplug": "disk"}, "net0", NIC, "does not include 'network'"),
        ({"hotplug": "0"}, "net1", f"{NIC},queues=4", "does not include 'network'"),
        ({"hotplug": "1"}, "memory", "3072", "does not include 'memory'"),
        ({}, "sata0", NEW_DISK, "IDE and SATA"),
        ({}, "ide2", None, "IDE and SATA"),
        *(
            ({}, "scsi0", f"{BASE['scsi0']},{option}", "drive in use")
            for option in ("cache=unsafe", "aio=threads", "discard=on", "ssd=1", "ro=1", "serial=a")
        ),
        ({}, "scsi0", "s:100/vm-100-disk-0.raw", "drive in use"),
        ({"scsihw": "lsi"}, "scsi14", NEW_DISK, "'pci.4'"),
        ({}, "scsi1", "s:100/vm-100-cloudinit.raw,media=cdrom", "cloud-init"),
        ({"acpi": "0"}, "net0", NIC, "ACPI"),
        ({"args": "-netdev user,id=net0"}, "net0", NIC, "'args'"),
        ({"ostype": "other"}, "usb0", "host=1234:5678,usb3=1", "USB hot-plug needs"),
        ({}, "hotplug", "network,disk", "started with"),
        ({}, "balloon", "0", "balloon device"),
        ({}, "vcpus", "5", "vcpus"),
        ({"kvm": "0"}, "vcpus", "2", "without KVM"),
        ({}, "memory", "2100", "memory"),
    ],
)
def test_change_is_deferred_with_its_reason(conf, key, value, reason):
    with pytest.raises(DeferredError, match=reason):
        next_step(BASE | conf, key, value, hardware)


@pytest.mark.parametrize(("key", "value"), [("memory", "3072"), ("vcpus", "4"), ("usb0", "spice")])
def test_process_of_the_first_release_keeps_what_it_cannot_have_pending(key, value):
    node = NodeFacts(kvm=True, processors=8, path_of=str, machine="pc-i440fx-7.2", resumes=True)
    with pytest.raises(DeferredError):
        next_step(BASE, key, value, lambda conf: hardware_of(describe(100, conf, node)))


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("net1", NIC.replace("lan", "wan,tag=5,rate=1")),
        ("scsi0", f"{BASE['scsi0']},backup=0"),
        ("cpulimit", "1"),
    ],
)
def test_settings_change_without_hotplug(key, value):
    assert next_step(BASE | {"hotplug": "0"}, key, value, hardware).action is Action.UPDATE


def test_volume_is_not_opened_twice_when_its_move_to_another_key_fails():
    vm = ModelVm(BASE)
    vm.request({"scsi1": BASE["scsi0"]}, ["scsi0"])
    vm.cooperates = False
    assert "still attached as 'scsi0'" in vm.apply().failed["scsi1"]
    vm.cooperates = True
    assert not vm.apply().failed
    vm.assert_agrees()
    assert "unused0" not in vm.file.current.values


@pytest.mark.parametrize("change", ["delete a disk for good", "delete a NIC"])
@pytest.mark.parametrize("at", range(6))
def test_device_released_during_a_reconciliation_is_not_plugged_again(change, at):
    vm = requested(change)
    vm.cooperates = False
    vm.apply()
    queries, present = itertools.count(), vm.present

    def present_after_grant():
        if next(queries) == at:
            vm.grant()
        return present()

    vm.present = present_after_grant
    vm.engine().reconcile()
    vm.grant()
    vm.engine().reconcile()
    assert pending_keys(vm.file) == []
    vm.assert_agrees()
