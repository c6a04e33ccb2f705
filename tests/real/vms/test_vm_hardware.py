"""The machine that a guest sees, and its saved state, on a real QEMU."""

import json
import mmap
import os
import random
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from bench.compare import clone_of
from lab.waiting import wait_for
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu import creation
from quorate.guests.qemu.config.drives import volumes
from quorate.guests.qemu.disks import disk_snapshots, tpm_export
from quorate.guests.qemu.qmp.monitor import ask, human_command, state_of
from quorate.guests.qemu.run import control
from quorate.guests.qemu.run.command import NodeFacts, command_line
from quorate.guests.qemu.run.launch import launch
from quorate.guests.qemu.run.runtime import RuntimeFiles, running_pid
from quorate.guests.qemu.state import saved_state
from quorate.storage.storages import Storages
from tests.support.guests.qemu_host import VMID, host as host, pytestmark as pytestmark
from tests.support.private_network import private_network
from tests.support.seeds import seed_of_run
from tests.support.vm_configs import RELEASED_META, released_config, standard_config

BASE = {"memory": "64", "kvm": "0"}
NIC = "virtio=BC:24:11:00:00:01"
Q35 = {**BASE, "machine": "pc-q35-7.2", "ostype": "l26", "net0": NIC, "scsihw": "virtio-scsi-single"}
Q35["scsi0"] = "none,media=cdrom"
ORIGINAL_META = "creation-qemu=7.2.0,ctime=1700000000"
RELEASED_BUILDER = """
import json, sys
import quorate.guests.qemu.command as command
assert command.__file__.startswith(sys.argv[1])
def argv(conf, kvm):
    node = command.Machine(kvm=kvm, processors=4, path_of="/{}".format, vhost=kvm)
    return command.command_line(100, conf, node)
json.dump([argv(*case) for case in json.load(sys.stdin)], sys.stdout)
"""


@pytest.fixture
def bridge(host):
    """The bridge 'vmbr0' with MTU 9000, in a network of its own."""
    with private_network(Path("/sys")):
        subprocess.run(["ip", "link", "add", "vmbr0", "type", "bridge"], check=True)
        subprocess.run(["ip", "link", "set", "vmbr0", "mtu", "9000"], check=True)
        yield
        control.end_process(host, VMID)


def pci_addresses(host):
    """Return BUS:SLOT.FUNCTION by device ID, once the firmware has numbered the buses."""

    def walk(devices):
        for device in devices:
            yield device["qdev_id"], f"{device['bus']:02x}:{device['slot']:02x}.{device['function']}"
            yield from walk(device.get("pci_bridge", {}).get("devices", ()))

    def numbered():
        devices = dict(walk(ask(host.settings, VMID, "query-pci")[0]["devices"]))
        is_scanning = any(address.startswith("ff:") for address in devices.values())
        return devices if {"net0", "virtioscsi0"} <= devices.keys() and not is_scanning else None

    return wait_for(numbered, timeout=60, what="the firmware to number the buses")


def device_property(host, device, name):
    return ask(host.settings, VMID, "qom-get", {"path": f"/machine/peripheral/{device}", "property": name})


def hibernate_and_resume(host, conf, resumed_conf=None):
    state = saved_state.save(host, VMID, conf, "here")
    control.end_process(host, VMID)
    saved_state.load(host, VMID, resumed_conf or conf, state)
    assert state_of(host.settings, VMID) == "running"
    Storages(host).free(state.volume)
    return state


def create_disks(host, conf):
    Path("/var/lib/vz/images/100").mkdir(parents=True, exist_ok=True)
    for _, volume in volumes(conf):
        with Path(Storages(host).path(volume)).open("wb") as file:
            file.truncate(1 << 20)


@pytest.mark.parametrize(
    ("more", "nic", "controller"),
    [
        ({}, "06:12.0", "09:01.0"),
        ({"meta": RELEASED_META}, "02:12.0", "03:01.0"),
        ({"meta": RELEASED_META, "rng0": "/dev/urandom"}, "02:12.0", "03:01.0"),
    ],
    ids=["standard", "released", "released-with-new-device"],
)
def test_q35_guest_finds_its_devices_at_the_same_addresses_after_resuming(host, more, nic, controller):
    conf = Q35 | more
    launch(host, VMID, conf)
    addresses = pci_addresses(host)
    assert (addresses["net0"], addresses["virtioscsi0"]) == (nic, controller)
    hibernate_and_resume(host, conf)
    assert pci_addresses(host) == addresses


def test_state_of_the_release_keeps_its_layout_although_the_config_is_the_originals(host):
    launch(host, VMID, {**Q35, "layout": "legacy"})
    addresses = pci_addresses(host)
    conf = {**Q35, "meta": ORIGINAL_META, "rng0": "/dev/urandom"}
    assert hibernate_and_resume(host, conf).machine == "pc-q35-7.2"
    assert hibernate_and_resume(host, conf).machine == "pc-q35-7.2"
    assert pci_addresses(host) == addresses
    control.end_process(host, VMID)
    launch(host, VMID, conf)
    assert pci_addresses(host)["net0"] == "06:12.0"


def test_legacy_command_line_is_that_of_the_release():
    rng = random.Random(seed_of_run(25))
    cases = [(released_config(rng), rng.random() < 0.5) for _ in range(300)]
    for conf, _ in cases[::3]:
        options = rng.choice(("", ",efitype=4m", ",efitype=4m,pre-enrolled-keys=1", ",pre-enrolled-keys=1"))
        conf |= {"efidisk0": f"local:100/vm-100-efi.qcow2{options}", "tpmstate0": "local:100/vm-100-tpm.raw"}
    with clone_of("824094b") as clone:
        released = subprocess.run(
            [sys.executable, "-c", RELEASED_BUILDER, str(clone)],
            input=json.dumps(cases),
            env={"PYTHONPATH": str(clone / "src")},
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        )
    for (conf, kvm), argv in zip(cases, json.loads(released.stdout), strict=True):
        node = NodeFacts(kvm=kvm, processors=4, path_of="/{}".format, vhost=kvm, bridge_mtu=lambda _: 9000)
        assert command_line(VMID, conf, node) == argv, conf


def test_resumed_guest_keeps_the_mtu_that_it_was_told(host, bridge):
    subprocess.run(["ip", "link", "set", "vmbr0", "mtu", "1500"], check=True)
    conf = {**BASE, "net0": f"{NIC},bridge=vmbr0", "net1": "virtio=BC:24:11:00:00:02,bridge=vmbr0,mtu=1400"}
    conf["machine"] = "pc-i440fx-7.2"
    launch(host, VMID, conf)
    subprocess.run(["ip", "link", "set", "vmbr0", "mtu", "9000"], check=True)
    assert hibernate_and_resume(host, conf).mtus == "net0=0,net1=1400"
    assert device_property(host, "net0", "host_mtu") == 0
    control.end_process(host, VMID)
    launch(host, VMID, conf)
    assert device_property(host, "net0", "host_mtu") == 9000


@pytest.mark.parametrize("by_path", [False, True], ids=["volume", "path"])
def test_padded_efi_disk_is_mapped_where_the_firmware_expects_its_variables(host, by_path):
    path = Path("/var/lib/vz/images/100/vm-100-disk-0.raw")
    path.parent.mkdir(parents=True)
    path.write_bytes(Path("/usr/share/OVMF/OVMF_VARS_4M.fd").read_bytes().ljust(4 << 20, b"\0"))
    disk = path if by_path else "local:100/vm-100-disk-0.raw"
    conf = {**Q35, "bios": "ovmf", "efidisk0": f"{disk},efitype=4m,cache=unsafe", "freeze": "1"}
    launch(host, VMID, conf)
    memory_map = human_command(host.settings, VMID, "info mtree -f")
    assert set(re.findall(r"0{8}(\w{8})-.*system\.flash1", memory_map)) == {"ffc00000"}
    assert "OVMF_CODE_4M.secboot.fd" in human_command(host.settings, VMID, "info block")


def test_drives_that_the_release_refused_start_and_report_their_identity(host):
    conf = {
        **BASE,
        "machine": "q35",
        "freeze": "1",
        "ide1": "none,media=cdrom",
        "net0": "ne2k_isa=BC:24:11:00:00:01",
    }
    conf["ide3"] = "local:100/vm-100-a.raw,cache=unsafe,model=My%20Disk%2C1,wwn=0x5000c500a1b2c3d4"
    conf["scsi16"] = "local:100/vm-100-b.raw,cache=unsafe,serial=a%2Cb,vendor=ACME,product=Big Disk"
    create_disks(host, conf)
    launch(host, VMID, conf)
    assert device_property(host, "ide3", "model") == "My Disk,1"
    assert device_property(host, "ide3", "wwn") == 0x5000C500A1B2C3D4
    seen = [device_property(host, "scsi16", name) for name in ("serial", "vendor", "product", "scsi-id")]
    assert seen == ["a,b", "ACME", "Big Disk", 2]


def test_disk_on_a_storage_without_images_is_refused(host, monkeypatch):
    conf = {**BASE, "scsi0": "local:100/vm-100-a.raw"}
    create_disks(host, conf)
    monkeypatch.setattr(type(Storages(host).storage("local")), "contents", property(lambda _: {"iso"}))
    with pytest.raises(GuestError, match="'scsi0': storage 'local' does not support content-type 'images'"):
        launch(host, VMID, conf)


@pytest.mark.parametrize("count", [6, pytest.param(150, marks=pytest.mark.long)])
@pytest.mark.timeout(900)
def test_qemu_accepts_random_configs_and_their_saved_states(host, bridge, count):
    rng = random.Random(seed_of_run(count))
    for number in range(count):
        conf = standard_config(rng)
        print(conf)
        create_disks(host, conf)
        launch(host, VMID, conf)
        present = {
            child["name"] for child in ask(host.settings, VMID, "qom-list", {"path": "/machine/peripheral"})
        }
        assert {key for key in conf if re.fullmatch(r"(ide|sata|scsi|virtio|net)\d+", key)} <= present
        if number % 6 == 0:
            hibernate_and_resume(host, conf)
        control.end_process(host, VMID)


@pytest.fixture
def tpm_vm(host):
    """A running VM with a qcow2 TPM state: its config, and the state's path."""
    made = []
    conf = creation.with_volumes(host, VMID, {**BASE, "tpmstate0": "local:1,version=v2.0,format=qcow2"}, made)
    launch(host, VMID, conf)
    return conf, Storages(host).path(made[0])


def image_content(path, *options):
    subprocess.run(["qemu-img", "convert", *options, path, "/run/content"], check=True)
    return Path("/run/content").read_bytes()


def test_qcow2_tpm_state_is_snapshotted_while_its_vm_runs(host, tpm_vm):
    conf, path = tpm_vm
    disks, exported = dict(volumes(conf)), RuntimeFiles(host.settings, VMID).path(tpm_export.RECORD)
    disk_snapshots.create_online(host, VMID, disks, "first")
    disk_snapshots.create_online(host, VMID, disks, "second")
    disk_snapshots.delete(host, VMID, "tpmstate0", disks["tpmstate0"], "second")
    assert Storages(host).snapshots(disks["tpmstate0"]) == ["first"]
    assert any(image_content(path, "-l", "snapshot.name=first"))
    hibernate_and_resume(host, conf)
    hibernate_and_resume(host, conf)
    assert ask(host.settings, VMID, "query-tpm")[0]["model"] == "tpm-tis"
    assert exported.stat().st_size == 4 << 20
    loop = Path("/sys/block", RuntimeFiles(host.settings, VMID).path("tpm-device").resolve().name)
    generation = (loop / "diskseq").read_text()
    control.end_process(host, VMID)
    wait_for(
        lambda: (loop / "diskseq").read_text() != generation, timeout=10, what="the loop device to detach"
    )
    assert tpm_export.export_pid(host, VMID) is None
    assert not exported.exists()
    subprocess.run(["qemu-img", "check", "-q", path], check=True)


def test_prepared_tpm_state_keeps_its_metadata_when_it_is_written(host, tpm_vm):
    conf, path = tpm_vm

    def cluster_map():
        return subprocess.run(
            ["qemu-img", "map", "--output=json", path], capture_output=True, check=True
        ).stdout

    disk_snapshots.create_online(host, VMID, dict(volumes(conf)), "first")
    ask(host.settings, VMID, "stop")
    content = image_content(path)
    tpm_export.allocate_clusters(host, VMID)
    assert image_content(path) == content
    before = cluster_map()
    expected, rng = bytearray(content), random.Random(1)
    loop = RuntimeFiles(host.settings, VMID).path("tpm-device")
    with loop.open("r+b") as device, mmap.mmap(device.fileno(), len(content)) as state:
        for offset in range(1 << 20, len(content), 8192):  # as swtpm writes, but all over the image
            state[offset : offset + 4096] = expected[offset : offset + 4096] = rng.randbytes(4096)
        state.flush()
    assert image_content(path) == expected
    assert cluster_map() == before


@pytest.mark.long
def test_raw_tpm_state_that_was_converted_keeps_its_keys(host):
    made = []
    conf = creation.with_volumes(
        host, VMID, {**BASE, "freeze": "1", "tpmstate0": "local:1,version=v2.0"}, made
    )
    launch(host, VMID, conf)
    control.end_process(host, VMID)
    raw = Path(Storages(host).path(made[0]))
    subprocess.run(["qemu-img", "convert", "-O", "qcow2", raw, raw.with_suffix(".qcow2")], check=True)
    conf["tpmstate0"] = conf["tpmstate0"].replace(".raw", ".qcow2")
    launch(host, VMID, conf)
    assert image_content(raw.with_suffix(".qcow2"))[:2048] == raw.read_bytes()[:2048]
    hibernate_and_resume(host, conf)


@pytest.mark.long
def test_vm_starts_again_after_its_tpm_export_was_killed(host, tpm_vm):
    conf, path = tpm_vm
    for pid in (tpm_export.export_pid(host, VMID), running_pid(host.settings, VMID)):
        os.kill(pid, signal.SIGKILL)
        assert control.wait_for_end(pid, 10)
    assert any(image_content(path))
    launch(host, VMID, conf)
    assert ask(host.settings, VMID, "query-tpm")[0]["model"] == "tpm-tis"


@pytest.mark.long
def test_shared_qcow2_tpm_state_survives_a_live_migration_after_a_snapshot(host, tpm_vm):
    """A second VMID stands for the target node: both processes have the image open."""
    conf, path = tpm_vm
    target, uri = VMID + 1, "unix:/run/migration"
    disk_snapshots.create_online(host, VMID, dict(volumes(conf)), "first")
    snapshot = image_content(path, "-l", "snapshot.name=first")
    tpm_export.allocate_clusters(host, VMID)
    launch(host, target, conf, incoming=uri)
    try:
        ask(host.settings, VMID, "migrate", {"uri": uri})
        wait_for(lambda: state_of(host.settings, target) == "paused", timeout=60, what="the migration")
        control.end_process(host, VMID)
        ask(host.settings, target, "cont")
    finally:
        control.end_process(host, target)
    subprocess.run(["qemu-img", "check", "-q", path], check=True)
    assert image_content(path, "-l", "snapshot.name=first") == snapshot
    assert image_content(path)[:1024] == snapshot[:1024]
