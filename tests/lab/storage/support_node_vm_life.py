"""Takes VMs through their life on one storage, with real QEMU processes and ``qm``.

This file runs inside a node, with the protocol of `support_node_contract`. The storage ``files`` is a
directory. Disks are read and written by ``qemu-io``, not by the code under test.
"""

import json
import os
import random
import signal
import stat
import struct
import subprocess
import sys
import tempfile
import time
import traceback
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from unittest import mock

from quorate.cli.commands import qmrestore, vzdump
from quorate.cli.commands.pvesh import main as pvesh
from quorate.cli.commands.qm import main as qm_program
from quorate.guests.core.config.sizes import parse_size
from quorate.guests.qemu.config.configuration import read_config
from quorate.guests.qemu.disk_view.running import RunningView
from quorate.guests.qemu.disks.volumes import recorded_vms
from quorate.guests.qemu.qmp.monitor import MonitorError, ask, human_command
from quorate.guests.qemu.run.runtime import is_confined, running_pid
from quorate.guests.replication.bitmaps.sender import replicate
from quorate.guests.replication.bitmaps.source import VmSource
from quorate.node.host import Host
from quorate.storage.backends.files import vm_rights
from quorate.storage.location import filename, local_path
from quorate.storage.storages import Storages

MIB = 1 << 20
VM, CLONE, SECOND = 9101, 9102, 9103
TIMEOUT = 600
ANSWER = "answer: "
CASES = {}
ABILITIES = {
    "btrfs": "tpm snapshot link read-snapshot",
    "lvm": "tpm unmaps",
    "lvmthin": "tpm snapshot link read-snapshot",
    "rbd": "shared snapshot link read-snapshot",
    "krbd": "shared tpm unmaps snapshot link read-snapshot",
    "zfspool": "tpm snapshot link",
    "dir": "files",
    "cifs": "shared files",
    "nfs": "shared files checks-caller",
    "squashed": "shared files checks-caller",
    "zfsdir": "files",
}
"""Stated here, so that a case cannot pass because a driver denies a feature. ``unmaps``: an inactive volume
has no device. A TPM on ``rbd`` needs the kernel's client. ``checks-caller``: a descriptor is not enough."""

HALTING_BIOS = Path("/usr/share/qemu/halting-bios")
MEMORY_CONTENT = Path("/run/memory-content")
MEMORY_ADDRESS = 8 * MIB
ALTERNATING_WRITER = bytes.fromhex(
    "31c0 8ec0 8ed8 fb"  # es = ds = 0; sti
    "66ff060080 b280 e80700 b281 e80200 ebef"  # loop: count at 0x8000; write to disk 0x80, then to disk 0x81
    "b80103 b90200 b600 bb0080 cd13 c3"  # write: the sector at 0x8000 to the disk's second sector
).ljust(510, b"\0") + bytes.fromhex("55aa")

host = Host()
storages = Storages(host)


def case(function):
    CASES[function.__name__] = function
    return function


def run(main, *words):
    """Run a command in this process, which saves its start-up time; return exit status and output."""
    with tempfile.TemporaryFile("w+") as output:
        sys.stdout.flush()
        saved = [os.dup(1), os.dup(2)]
        try:
            os.dup2(output.fileno(), 1)
            os.dup2(output.fileno(), 2)
            status = main([str(word) for word in words])
        finally:
            sys.stdout.flush()
            for target, copy in enumerate(saved, 1):
                os.dup2(copy, target)
                os.close(copy)
        output.seek(0)
        text = output.read()
    print(">", *words, f"\n{text}", end="", flush=True)
    return status, text


def qm(*words, warns=False, **options):
    status, text = run(qm_program.main, *words, *(w for k, v in options.items() for w in (f"--{k}", v)))
    assert status == 0, text
    assert ("WARN" in text) == warns, text
    assert "runs as root" not in text, text
    return text


def refusal(*words):
    status, text = run(qm_program.main, *words)
    assert status != 0, text
    return text


def has_feature(vmid, feature, *more):
    path = f"/nodes/{host.node}/qemu/{vmid}/feature"
    status, text = run(pvesh.main, "get", path, "--feature", feature, *more, "--output-format", "json")
    assert status == 0, text
    assert json.loads(text)["nodes"] == [host.node]
    return bool(json.loads(text)["hasFeature"])


def wait_for(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, "timeout"
        time.sleep(0.1)


def create(**options):
    """Create a VM whose CPU halts at once."""
    HALTING_BIOS.write_bytes(b"\xf4" * 65536)
    defaults = {"memory": 32, "vga": "none", "cpu": "qemu64", "args": f"-bios {HALTING_BIOS.name}"}
    qm("create", VM, **(defaults | options))


def config(vmid=VM):
    return read_config(host, vmid).current.values


def volume(key, vmid=VM):
    return config(vmid)[key].partition(",")[0]


def noted_size(key, vmid=VM):
    return parse_size(config(vmid)[key].partition("size=")[2].partition(",")[0])


def volumes_of(storage, vmid=VM):
    return sorted(entry["volid"] for entry in storages.volumes(storage, vmid=vmid))


def drive(key, vmid=VM):
    blocks = ask(host.settings, vmid, "query-block")
    return next(block["inserted"] for block in blocks if block["device"] == f"drive-{key}")


def guest_writes(key, byte, offset=0):
    for command in (f"write -P {byte} {offset} 64k", "flush"):
        assert human_command(host.settings, VM, f'qemu-io -d {key} "{command}"') == ""


def qemu_io(volid, command, *options):
    with storages.activated(volid) as location:
        argv = ["qemu-io", *options, "-f", storages.info(volid).format, "-c", command, filename(location)]
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, (volid, done.stdout, done.stderr)


def assert_holds(volid, byte, offset=0):
    qemu_io(volid, f"read -P {byte} {offset} 64k", "-r", "-U")


def content(volid, size):
    with storages.activated(volid) as location, tempfile.NamedTemporaryFile() as copy:
        source = ["-U", "-f", storages.info(volid).format, f"if={filename(location)}"]
        subprocess.run(["qemu-img", "dd", *source, f"of={copy.name}", f"bs={size}", "count=1"], check=True)
        return Path(copy.name).read_bytes().ljust(size, b"\0")  # swtpm shrinks a file to its content


def assert_released(storage, can):
    assert recorded_vms(host.settings) == []
    if "unmaps" in can:
        for vmid in (VM, CLONE, SECOND):
            mapped = [
                volid for volid in volumes_of(storage, vmid) if local_path(storages.location(volid)).exists()
            ]
            assert mapped == []


def fill_memory():
    """Return the options of a VM that starts with random data in its RAM, and that data."""
    data = random.Random(1).randbytes(3 * MIB)
    MEMORY_CONTENT.write_bytes(data)
    loader = f"-device loader,file={MEMORY_CONTENT},addr={MEMORY_ADDRESS},force-raw=on"
    return {"args": f"-bios {HALTING_BIOS} {loader}"}, data


def memory(size):
    address = int(human_command(host.settings, VM, f"gpa2hva {MEMORY_ADDRESS}").split()[-1], 16)
    with Path(f"/proc/{running_pid(host.settings, VM)}/mem").open("rb", buffering=0) as process:
        return os.pread(process.fileno(), size, address)


def guest_io(key, *commands):
    """QEMU does not return a request's error, so check the data afterwards."""
    for command in (*commands, "flush"):
        assert human_command(host.settings, VM, f'qemu-io -d {key} "{command}"') == ""


def write_and_zero(key, volid):
    """Make the requests for which QEMU calls ``fallocate``, and check their results."""
    zeroes = ("write -z 0 64k", "write -z -u 64k 64k", "write -P 0 128k 64k")
    guest_io(key, "write -P 1 0 256k", *zeroes, "write -P 2 2M 4k", "discard 3M 1M", "write -P 3 3M 4k")
    expected = bytes(3 * 65536) + b"\1" * 65536
    data = content(volid, 4 * MIB)
    assert data[: len(expected)] == expected
    assert (data[2 * MIB : 2 * MIB + 4096], data[3 * MIB : 3 * MIB + 4096]) == (b"\2" * 4096, b"\3" * 4096)


def is_granted(volid):
    status = local_path(storages.location(volid)).stat()
    return status.st_gid == vm_rights.GROUP or bool(status.st_mode & stat.S_IWOTH)


class Replica:
    """The target of a replication, in memory."""

    def __init__(self, volid):
        self.volid, self.content, self.states = volid, bytearray(), {}

    def prepare(self, offer):
        self.state, self.content = offer.state, self.content.ljust(offer.sizes[self.volid], b"\0")
        return {self.volid: self.states}

    def data(self, _volid):
        return ()

    def write(self, _volid, offset, data):
        self.content[offset : offset + len(data)] = data

    def zero(self, volid, offset, length):
        self.write(volid, offset, bytes(length))

    def commit(self, _outcomes):
        self.states = {self.state: ()}


@case
def disks_are_created_resized_detached_imported_and_destroyed(storage, can):
    create(scsi0=f"{storage}:0.0101", scsihw="virtio-scsi-pci")
    disk = volume("scsi0")
    assert noted_size("scsi0") == storages.info(disk).size
    qm("start", VM)
    guest_writes("scsi0", 0x11)
    qm("resize", VM, "scsi0", "+4100K")
    size = storages.info(disk).size
    assert size >= 14 * MIB
    assert noted_size("scsi0") == drive("scsi0")["image"]["virtual-size"] == size
    guest_writes("scsi0", 0x22, size - 65536)
    qm("stop", VM)
    assert_released(storage, can)
    qm("resize", VM, "scsi0", "+4100K")
    assert noted_size("scsi0") == storages.info(disk).size > size
    assert_holds(disk, 0x11)
    assert_holds(disk, 0x22, size - 65536)

    Path("/run/import.raw").write_bytes(b"\x33" * 65536)
    qm("disk", "import", VM, "/run/import.raw", storage)
    assert_holds(volume("unused0"), 0x33)
    qm("set", VM, delete="scsi0")
    assert volume("unused1") == disk
    qm("set", VM, delete="unused0")
    assert volumes_of(storage) == [disk]
    stray = storages.allocate(storage, VM, MIB)
    qm("disk", "rescan", vmid=VM)
    assert volume("unused0") == stray
    qm("set", VM, delete="unused0")  # a destroy would keep it
    assert_released(storage, can)


@case
def hot_plugged_disks_are_activated_closed_and_deactivated(storage, can):
    create(scsi0="files:0.004", scsihw="virtio-scsi-pci")
    qm("start", VM)
    qm("set", VM, scsi1=f"{storage}:0.004")
    disk = volume("scsi1")
    guest_writes("scsi1", 0x11)
    qm("set", VM, delete="scsi1")
    assert volume("unused0") == disk
    assert_released(storage, can)
    assert_holds(disk, 0x11)
    qm("set", VM, scsi2=disk)
    guest_writes("scsi2", 0x22, 65536)
    assert_holds(disk, 0x22, 65536)
    qm("disk", "move", VM, "scsi0", storage, delete=1)
    qm("set", VM, scsi3="files:0.004")
    qm("unlink", VM, idlist="scsi0,scsi2", force=1)
    assert volumes_of(storage) == []
    assert_released(storage, can)


@case
def confined_guest_zeroes_discards_and_grows_its_disks(storage, can):
    create(scsi0=f"{storage}:0.004,discard=on", scsi2="files:0.004", scsihw="virtio-scsi-pci")
    qm("set", VM, scsi3="files:0.004,snapshot=1")  # its overlay is in /var/tmp
    qm("start", VM)
    assert is_confined(host.settings, VM)
    guest_io("scsi3", "write -P 1 1M 4k")
    stats = {each["device"]: each["stats"] for each in ask(host.settings, VM, "query-blockstats")}
    assert stats["drive-scsi3"]["wr_highest_offset"] == MIB + 4096
    form = "qcow2" if "files" in can else "raw"
    qm("set", VM, scsi1=f"{storage}:0.004,format={form}")
    qm("disk", "move", VM, "scsi2", storage, format=form, delete=1)
    for key in ("scsi0", "scsi1", "scsi2"):
        write_and_zero(key, volume(key))
    for key in ("scsi0", "scsi1"):
        qm("resize", VM, key, "+4M")
        guest_writes(key, 0x11, 7 * MIB)
        assert_holds(volume(key), 0x11, 7 * MIB)
    if "checks-caller" in can:
        vm_rights.revoke(local_path(storages.location(volume("scsi0"))))
        guest_io("scsi0", "write -z 7M 64k")
        assert_holds(volume("scsi0"), 0x11, 7 * MIB)  # so the requests above can fail
        qm("stop", VM)
        assert is_granted(volume("scsi1")), "after a migration, the VM runs on another node"
        qm("create", CLONE)
        qm("disk", "move", VM, "scsi1", "--target-vmid", CLONE)
        qm("template", VM)
        assert not any(map(is_granted, (volume("scsi1", CLONE), volume("scsi2"))))
    elif storage == "dir":
        assert not is_granted(volume("scsi0"))


@case
def confined_guest_is_replicated_while_it_writes(storage, can):
    """Only local disks are replicated, so a storage that is always shared holds the VM's other disk."""
    local = "files" if "shared" in can else storage
    with unshared() if storage == "lvm" else nullcontext():
        create(scsi0=f"{local}:0.008,discard=on", scsi1=f"{storage}:0.004", scsihw="virtio-scsi-pci")
        replicate_twice()
        destroy_all(storage)  # while its storage may have replicated volumes


@contextmanager
def unshared():
    assert run(pvesh.main, "set", "/storage/lvm", "--shared", 0)[0] == 0
    try:
        yield
    finally:
        run(pvesh.main, "set", "/storage/lvm", "--shared", 1)


def replicate_twice():
    qm("start", VM)
    assert is_confined(host.settings, VM)
    disk, size = volume("scsi0"), 8 * MIB
    replica = Replica(disk)
    guest_io("scsi0", "write -P 1 0 64k", "write -P 2 1M 1M", "write -P 3 6M 64k")
    for number in range(2):
        expected, source = content(disk, size), VmSource(host, VM, [disk])
        original = source.cut

        @contextmanager
        def cut_and_write(state, number=number, original=original):
            with original(state) as views:  # for a hole, QEMU zeroes the scratch file
                guest_io(
                    "scsi0", f"write -P 4 {3 + number}M 4k", f"write -P {5 + number} 6M 4k", "discard 1M 1M"
                )
                yield views

        source.cut = cut_and_write
        result = replicate(source, replica, f"{VM}-0.{number}", log=print)
        assert replica.content[:size] == expected != content(disk, size)
        assert result.compared == []
    assert result.sent[disk] <= MIB + 2 * 65536


@case
def efi_tpm_and_cloud_init_volumes_work(storage, can):
    extra = {"tpmstate0": f"{storage}:1,version=v2.0"} if "tpm" in can else {}
    options = {"efidisk0": f"{storage}:1,efitype=4m", "ide2": f"{storage}:cloudinit", "ciuser": "alice"}
    qm("create", VM, memory=32, cpu="qemu64", vga="none", bios="ovmf", freeze=1, **options, **extra)
    variables = Path("/usr/share/OVMF/OVMF_VARS_4M.fd").read_bytes()
    qm("start", VM)
    flash = [
        line for line in human_command(host.settings, VM, "info mtree -f").splitlines() if "flash1" in line
    ]
    assert "00000000ffc00000-00000000ffc83fff" in flash[0]
    assert b"user: alice" in content(volume("ide2"), MIB)
    qm("set", VM, ciuser="bob")
    qm("cloudinit", "update", VM)
    assert drive("ide2")["ro"]
    assert b"user: bob" in content(volume("ide2"), MIB)
    qm("clone", VM, CLONE, storage="files", format="qcow2")
    qm("stop", VM)
    assert_released(storage, can)
    qm("clone", CLONE, SECOND, storage=storage, format="raw")
    assert storages.info(volume("efidisk0", CLONE)).size == len(variables)
    assert content(volume("efidisk0", SECOND), len(variables)) == variables
    if extra:
        state = content(volume("tpmstate0"), 65536)
        assert any(state)
        assert content(volume("tpmstate0", SECOND), 65536) == state
    storages.free(volume("ide2", SECOND))
    qm("start", SECOND)
    assert b"user: bob" in content(volume("ide2", SECOND), MIB)
    qm("stop", SECOND)
    assert_released(storage, can)


@case
def volumes_are_deactivated_after_every_exit(storage, can):
    create(virtio0=f"{storage}:0.004")
    qm("start", VM)
    os.kill(running_pid(host.settings, VM), signal.SIGKILL)
    wait_for(lambda: running_pid(host.settings, VM) is None and not recorded_vms(host.settings))
    assert_released(storage, can)

    qm("start", VM)
    # Map the chipset's power management ports, as a BIOS would, and power off
    ports = ("/w 0xcf8 0x80000b40", "/w 0xcfc 0x601", "/w 0xcf8 0x80000b80", "/b 0xcfc 1")
    for port in ports:
        human_command(host.settings, VM, f"o {port}")
    with suppress(MonitorError):  # QEMU may exit before it responds
        human_command(host.settings, VM, "o /h 0x604 0x2000")
    wait_for(lambda: running_pid(host.settings, VM) is None and not recorded_vms(host.settings))
    assert_released(storage, can)

    qm("set", VM, args="-device missing")
    assert "start failed" in refusal("start", VM)
    assert_released(storage, can)


@case
def start_check_finds_the_volume_without_activating_it(storage, can):
    create(virtio0=f"{storage}:0.004")
    driver = type(storages.driver(storage))
    with mock.patch.multiple(driver, activate_volume=None, map_volume=None, lock=None):
        assert run(qm_program.main, "start", str(VM), "--dry-run") == (0, f"VM {VM} would start on n1.\n")
    storages.free(read_config(host, VM).current.values["virtio0"].partition(",")[0])
    assert "'virtio0': " in refusal("start", VM, "--dry-run")
    assert "'virtio0': " in refusal("start", VM)


@case
def hibernated_vm_resumes_with_its_memory(storage, can):
    options, data = fill_memory()
    create(virtio0=f"{storage}:0.004", **options)
    qm("start", VM)
    qm("suspend", VM, todisk=1)
    assert config()["vmstate"].startswith(f"{storage}:")
    assert_released(storage, can)
    MEMORY_CONTENT.write_bytes(bytes(len(data)))
    qm("resume", VM)
    assert memory(len(data)) == data
    assert volumes_of(storage) == [volume("virtio0")]


@case
def snapshots_span_storages_and_include_memory(storage, can):
    options, data = fill_memory()
    create(virtio0=f"{storage}:0.004", virtio1="files:0.004,format=qcow2", vmstatestorage=storage, **options)
    assert has_feature(VM, "snapshot") == ("snapshot" in can)
    if "snapshot" not in can:
        assert "cannot be snapshotted" in refusal("snapshot", VM, "cold")
        assert storages.snapshots(volume("virtio1")) == []
        return
    keys = {"virtio0": "virtio0/virtio-backend", "virtio1": "virtio1/virtio-backend"}
    qm("snapshot", VM, "cold")
    qm("start", VM)
    for device in keys.values():
        guest_writes(device, 0x11)
    qm("snapshot", VM, "warm", vmstate=1)
    for device in keys.values():
        guest_writes(device, 0x22)
    if "read-snapshot" not in can:  # ZFS rolls back to the newest snapshot only
        refusal("rollback", VM, "cold")
        assert running_pid(host.settings, VM) is not None
        assert_holds(volume("virtio1"), 0x22)
    MEMORY_CONTENT.write_bytes(bytes(len(data)))
    qm("rollback", VM, "warm")
    assert memory(len(data)) == data
    for key in keys:
        assert_holds(volume(key), 0x11)
    qm("delsnapshot", VM, "warm")
    assert volumes_of(storage) == [volume("virtio0")]
    qm("rollback", VM, "cold")
    for key in keys:
        assert storages.snapshots(volume(key)) == ["cold"]
        assert_holds(volume(key), 0)
    assert_released(storage, can)


@case
def snapshot_of_a_writing_guest_is_consistent_across_disks(storage, can):
    disks = {"virtio0": f"{storage}:0.004", "virtio1": "files:0.004,format=qcow2"}
    create(**disks, kvm=0, args="-boot menu=off", boot="order=virtio0;virtio1")
    if "snapshot" not in can:
        assert "cannot be snapshotted" in refusal("snapshot", VM, "busy")
        return
    Path("/run/boot-sector").write_bytes(ALTERNATING_WRITER)
    qemu_io(volume("virtio0"), "write -s /run/boot-sector 0 512")
    qm("start", VM)

    def writes():
        return min(disk["stats"]["wr_operations"] for disk in ask(host.settings, VM, "query-blockstats"))

    wait_for(lambda: writes() > 1)
    qm("snapshot", VM, "busy")
    before = writes()
    wait_for(lambda: writes() > before)
    qm("rollback", VM, "busy")
    first, second = (struct.unpack_from("<I", content(volume(key), 1024), 512)[0] for key in disks)
    assert second > 0
    assert first - second in (0, 1), (first, second)


@case
def clones_have_the_data_of_their_source(storage, can):
    create(scsi0=f"{storage}:0.004", scsihw="virtio-scsi-pci")
    qm("start", VM)
    guest_writes("scsi0", 0x11)
    qm("clone", VM, CLONE)
    assert_holds(volume("scsi0", CLONE), 0x11)
    qm("destroy", CLONE)
    if "snapshot" in can:
        qm("snapshot", VM, "first")
        guest_writes("scsi0", 0x22)
        assert has_feature(VM, "copy", "--snapname", "first") == ("read-snapshot" in can)
        for options in ({"storage": "files"}, {"full": 0}) if "read-snapshot" in can else ():
            qm("clone", VM, CLONE, snapname="first", **options)
            assert_holds(volume("scsi0", CLONE), 0x11)
            qm("destroy", CLONE)
        if "read-snapshot" not in can:
            assert "cannot be copied from a snapshot" in refusal("clone", VM, CLONE, "--snapname", "first")
        qm("delsnapshot", VM, "first")
    guest_writes("scsi0", 0x33)
    qm("stop", VM)

    qm("template", VM)
    assert has_feature(VM, "clone") == ("link" in can)
    assert ("linked clone of" in qm("clone", VM, CLONE)) == ("link" in can)
    qm("start", CLONE)
    qm("clone", CLONE, SECOND, storage="files")
    qm("stop", CLONE)
    for vmid in (CLONE, SECOND):
        assert_holds(volume("scsi0", vmid), 0x33)
    qemu_io(volume("scsi0", CLONE), "write -P 0x44 0 64k")
    assert_holds(volume("scsi0"), 0x33)
    assert_released(storage, can)


def back_up(directory, *options):
    """Return the archive of `VM`."""
    status, text = run(vzdump.main, VM, "--dumpdir", directory, "--compress", "zstd", *options)
    assert status == 0, text
    assert "WARN" not in text, text
    return text.partition("creating vzdump archive '")[2].partition("'")[0]


def restore(archive, vmid, *options):
    status, text = run(qmrestore.main, archive, vmid, *options)
    assert status == 0, text
    assert "WARN" not in text, text


@case
def backups_are_restored_exactly_into_space_that_held_other_data(storage, can):
    size, generator = 8 * MIB, random.Random(1)
    data = b"".join(generator.choice((generator.randbytes, bytes))(36864) for _ in range(228))[:size]
    Path("/run/disk-content").write_bytes(data)
    firmware = {"bios": "ovmf", "efidisk0": f"{storage}:1,efitype=4m", "freeze": 1, "args": "-boot menu=off"}
    firmware |= {"tpmstate0": f"{storage}:1,version=v2.0"} if "tpm" in can else {}
    create(scsi0=f"{storage}:{size / 2**30},discard=on", scsihw="virtio-scsi-pci", **firmware)
    qemu_io(volume("scsi0"), f"write -s /run/disk-content 0 {size}")
    variables = Path("/usr/share/OVMF/OVMF_VARS_4M.fd").read_bytes()
    run(pvesh.main, "set", "/cluster/notifications/matchers/default-matcher", "--disable", 1)
    cut = RunningView.cut

    def cut_and_overwrite(view):
        disks = cut(view)
        guest_writes("scsi0", 0x11, 4096)
        assert human_command(host.settings, VM, 'qemu-io -d scsi0 "discard 1M 4M"') == ""
        assert human_command(host.settings, VM, 'qemu-io -d scsi0 "write -P 0x22 6M 2M"') == ""
        return disks

    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        qm("start", VM)
        with mock.patch.object(RunningView, "cut", cut_and_overwrite):
            running = back_up(directory)
        qm("stop", VM)
        later = content(volume("scsi0"), size)
        assert later[6 * MIB :] == b"\x22" * (2 * MIB)
        stopped = back_up(directory)
        assert_released(storage, can)

        used = storages.allocate(storage, CLONE, 3 * size)
        qemu_io(used, f"write -P 0xff 0 {3 * size}")
        storages.free(used)
        restore(stopped, CLONE)
        assert content(volume("scsi0", CLONE), size) == later
        assert content(volume("efidisk0", CLONE), len(variables)) == variables
        if "tpm" in can:
            assert content(volume("tpmstate0", CLONE), 65536) == content(volume("tpmstate0"), 65536)

        if "snapshot" in can:
            qm("snapshot", VM, "first")
        old = volumes_of(storage)
        restore(running, VM, "--force", 1)
        assert content(volume("scsi0"), size) == data
        assert content(volume("efidisk0"), len(variables)) == variables
        assert (len(volumes_of(storage)), set(old) & set(volumes_of(storage))) == (len(old), set())
        assert_released(storage, can)
        qm("start", VM)
        qm("stop", VM)

        qm("template", VM)
        restore(back_up(directory), SECOND)
        assert "base-" in volume("scsi0", SECOND) or "link" not in can
        assert content(volume("scsi0", SECOND), size) == data
        assert_released(storage, can)


def destroy_all(storage):
    for vmid in (SECOND, CLONE, VM):
        if vmid in host.cfs.guests_fresh():
            qm("stop", vmid, skiplock=1)
            qm("destroy", vmid, skiplock=1)
            assert volumes_of(storage, vmid) + volumes_of("files", vmid) == []


def serve(storage, kind):
    for line in sys.stdin:
        failure = None
        run_case = partial(CASES[line.strip()], storage, ABILITIES[kind].split())
        for step in (run_case, partial(destroy_all, storage)):
            try:
                step()
            except Exception:  # noqa: BLE001 - reported to the test
                failure = failure or traceback.format_exc()
        print(f"{ANSWER}{json.dumps(failure)}", flush=True)


if __name__ == "__main__":
    serve(*sys.argv[1:])
