"""A real Debian guest, on an emulated CPU, confirms the machine that it is given: interface names, hot-plug,
Secure Boot and the TPM. Everything is asked through the API and the guest agent."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from lab.guests.debian_guest import ROOT_OFFSET, ensure_debian_guest
from lab.guests.hardware_guest import HARDWARE_GUEST
from lab.waiting import wait_for
from quorate.guests.qemu.config.configuration import write_config
from quorate.schema import ApiError
from tests.real.backup.support_backup import back_up, unpack
from tests.real.vms.support_vm import VMID, api as api, vm as vm
from tests.support.links import ip, link
from tests.support.private_network import private_network

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

BOOT_SECONDS = 1800
SECONDS = 300
CONSOLE = Path("/run/console.log")
UUID = "6ba1a29c-3c5e-4b0e-9d57-0a1f6f0c2d11"
EFI_GLOBAL = "8be4df61-93ca-11d2-aa0d-00e098032b8c"
NIC = "virtio=BC:24:11:00:00:0{},bridge={}"


class Guest:
    def __init__(self, vm):
        self.vm = vm

    def set(self, **options):
        self.vm.call("PUT", "config", **options)

    def boot(self):
        self.vm.call("POST", "status/start")
        wait_for(self._answers, timeout=BOOT_SECONDS, what="the guest agent", seen=CONSOLE.read_text)
        self.sh("udevadm settle --timeout=300")

    def sh(self, script):
        pid = self.vm.call("POST", "agent/exec", command=["sh", "-ec", script])["pid"]

        def result():
            status = self.vm.call("GET", "agent/exec-status", pid=str(pid))
            return status if status["exited"] else None

        status = wait_for(result, timeout=SECONDS, what=script)
        assert status["exitcode"] == 0, status
        return status.get("out-data", "").strip()

    def sees(self, script, expected):
        def output():
            return self.sh(script).split()

        wait_for(lambda: output() == expected.split(), timeout=SECONDS, what=expected, seen=output)

    def assert_nothing_pending(self):
        assert [row for row in self.vm.call("GET", "pending") if "pending" in row or "delete" in row] == []

    def _answers(self):
        assert self.vm.pid is not None, CONSOLE.read_text()
        try:
            self.vm.call("POST", "agent/ping")
        except ApiError:
            return False
        return True


@pytest.fixture(scope="module")
def image():
    return ensure_debian_guest(HARDWARE_GUEST)


@pytest.fixture
def guest(image, vm):
    settings = vm.host.settings
    settings.at("/usr").symlink_to("/usr")
    disk = settings.at(f"/spare/images/{VMID}/vm-{VMID}-disk-0.qcow2")
    disk.parent.mkdir(parents=True)
    shutil.copy(image, disk)
    guest = Guest(vm)
    with private_network(settings.at("/sys")):
        for bridge in ("vmbr0", "vmbr1"):
            ip(f"link add {bridge} up type bridge")
        guest.set(delete="virtio0,balloon,vga", force="1")
        guest.set(memory="1024", agent="1", ostype="l26", cpu="qemu64", args=f"-serial file:{CONSOLE}")
        guest.set(scsihw="virtio-scsi-single", scsi0=f"spare:{VMID}/{disk.name}", net0=NIC.format(0, "vmbr0"))
        guest.set(boot="order=scsi0")
        yield guest
        vm.kill()
    shutil.rmtree(disk.parent)


@pytest.mark.parametrize(("machine", "names"), [("pc", "ens18 ens19"), ("q35", "enp6s18 enp6s19")])
def test_interface_names_and_hot_plug(guest, machine, names):
    guest.set(machine=machine, smbios1=f"uuid={UUID},base64=1,serial=ZHM9bm9jbG91ZDtoPXdlYg==")
    guest.set(hotplug="network,disk,usb,cpu,memory", numa="1", cores="2", vcpus="1")
    guest.boot()
    first = names.split()[0]
    guest.sees("ls /sys/class/net", f"{first} lo")
    assert guest.sh("cd /sys/class/dmi/id; cat product_uuid product_serial") == f"{UUID}\nds=nocloud;h=web"

    guest.set(net1=NIC.format(1, "vmbr0"), scsi1="spare:0.01,serial=one", virtio2="spare:0.01,serial=two")
    guest.set(vcpus="2", memory="1536")
    guest.assert_nothing_pending()
    guest.sees("ls /sys/class/net", f"{names} lo")
    disks = "lsblk -dnro SERIAL | sort"
    guest.sees(disks, "drive-scsi0 one two")
    guest.sees("nproc --all; cat /sys/devices/system/cpu/online", "2 0-1")
    memory = "lsmem --bytes --summary=only | awk '/online/ {print $NF / 1048576}'"
    guest.sees(memory, "1536")
    guest.sh("echo written | dd of=/dev/disk/by-id/virtio-two conv=fsync")

    # The saved state only loads into a QEMU whose command line has exactly the devices that were plugged.
    boot_id = guest.sh("cat /proc/sys/kernel/random/boot_id")
    guest.vm.call("POST", "status/suspend", todisk="1", statestorage="spare")
    guest.boot()
    assert guest.sh("cat /proc/sys/kernel/random/boot_id") == boot_id

    guest.sh(f"ip link set {first} up")
    guest.set(net0=NIC.format(0, "vmbr1") + ",link_down=1")
    assert link(f"tap{VMID}i0")["master"] == "vmbr1"
    guest.sees(f"cat /sys/class/net/{first}/carrier", "0")

    volume = guest.vm.config.current.values["virtio2"].partition(",")[0]
    guest.set(delete="net1,scsi1,virtio2", memory="1024")  # removing a vCPU needs KVM
    guest.assert_nothing_pending()
    guest.sees("ls /sys/class/net", f"{first} lo")
    guest.sees(disks, "drive-scsi0")
    guest.sees(memory, "1024")

    guest.set(scsi3=f"{volume},serial=again")
    guest.sees(
        "dd if=/dev/$(lsblk -dnro NAME,SERIAL | awk '/again/ {print $1}') bs=7 count=1 || :", "written"
    )


def test_backup_freezes_the_file_system_and_has_what_was_only_cached(guest, tmp_path):
    guest.boot()
    guest.sh("echo 0 > /proc/sys/vm/dirty_writeback_centisecs; echo cached > /file")
    archive = back_up(guest.vm).path
    assert guest.sh("echo later > /file; sync; cat /file") == "later"
    root = tmp_path / "root.img"
    root.write_bytes(memoryview(unpack(archive)[1]["scsi0"])[ROOT_OFFSET:])
    content, features = (
        subprocess.check_output(["debugfs", "-R", request, root], text=True)
        for request in ("cat /file", "features")
    )
    for path in (archive, root):
        path.unlink()
    assert (content, "has_journal" in features, "needs_recovery" in features) == ("cached\n", True, False)


def test_a_q35_guest_of_the_released_version_keeps_its_interface_name(guest):
    file = guest.vm.config
    file.current.values.update(machine="q35", meta="creation-qemu=7.2,ctime=1790000000")
    write_config(guest.vm.host, VMID, file)
    guest.boot()
    guest.sees("ls /sys/class/net", "enp2s18 lo")


def test_secure_boot_with_a_tpm_whose_state_survives_a_snapshot(guest):
    guest.set(machine="q35", bios="ovmf", efidisk0="spare:1,efitype=4m,pre-enrolled-keys=1,format=qcow2")
    guest.set(tpmstate0="spare:1,version=v2.0,format=qcow2")
    guest.boot()
    assert guest.sh(f"od -An -tu1 -j4 /sys/firmware/efi/efivars/SecureBoot-{EFI_GLOBAL}") == "1"
    assert "[integrity]" in guest.sh("cat /sys/kernel/security/lockdown")
    assert guest.sh("cat /sys/class/tpm/tpm0/tpm_version_major") == "2"
    read_policy = "cat /sys/class/tpm/tpm0/pcr-sha256/7"
    policy = guest.sh(read_policy)
    assert set(policy) != {"0"}, "the firmware measured nothing"
    guest.vm.call("POST", "snapshot", snapname="booted", vmstate="1")
    guest.sh("touch /run/later")
    guest.vm.call("POST", "snapshot/booted/rollback")
    guest.sees("ls /run/later || echo gone", "gone")
    assert guest.sh(read_policy) == policy
