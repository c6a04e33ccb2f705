"""Every guest option has a row in the start check's differential test, or is declared to need none."""

import re

import pytest

from quorate.guests.lxc.config.catalog import OPTIONS as CONTAINER_OPTIONS
from quorate.guests.qemu.options.catalog import OPTIONS as VM_OPTIONS
from tests.support.guests.host_needs import CONTAINER_NEEDS, VM_NEEDS

# The options that name nothing on the host, as patterns
DRIVE = r"(ide|sata|scsi|virtio|cdrom|efidisk|tpmstate)\."
BOTH = r"""cpulimit cpuunits description lock nameserver onboot ostype protection searchdomain tags template
startup\.(down|order|up) net\.link_down"""
VM = rf"""{BOTH} acpi allow-ksm autostart balloon bootdisk ci(password|type|upgrade|user) freeze hotplug
keephugepages keyboard layout localtime meta migrate_(downtime|speed) name numa reboot scsihw shares sshkeys
startdate tablet tdf vmgenid audio\.(device|driver) boot\.(legacy|order) ipconfig\.(gw|ip)6? ivshmem\.size
agent\.(enabled|freeze-fs|freeze-fs-on-backup|fstrim_cloned_disks|guest-fsfreeze|type) usb\.usb3
amd-sev\.(allow-smt|kernel-hashes|no-debug|no-key-sharing) intel-tdx\.(attestation|vsock-cid|vsock-port)
{DRIVE}(m?bps|iops)(_rd|_wr)?(_max)?(_length)? {DRIVE}(aio|backup|cache|detect_zeroes|discard|format|iothread)
{DRIVE}(import-from|media|model|replicate|[rw]error|ro|serial|shared|size|snapshot|ssd|wwn)
scsi\.(product|queues|scsiblock|vendor) efidisk\.(ms-cert|pre-enrolled-keys) tpmstate\.version
cpu\.(hidden|hv-vendor-id|level|reported-model) machine\.(aw-bits|enable-s[34]|viommu)
hostpci\.((sub-)?(device|vendor)-id|driver|legacy-igd|pcie|rombar|x-vga) numa\.(cpus|memory|policy)
net\.(e1000\S*|i8255\w+|macaddr|model|ne2k_\w+|pcnet|queues|rtl8139|virtio|vmxnet3) rng\.(max_bytes|period)
smbios\.(base64|family|manufacturer|product|serial|sku|uuid|version) vga\.(clipboard|memory)
spice_enhancements\.(foldersharing|videostreaming) virtiofs\.(cache|direct-io|expose-(acl|xattr))
watchdog\.(action|model)"""
CONTAINER = rf"""{BOTH} arch cmode console debug entrypoint hostname tty dev\.(deny-write|gid|mode|uid)
features\.(force_rw_sys|keyctl|mknod|mount|nesting) net\.((gw|ip)6?|hwaddr|name|type)
(mp|rootfs)\.(acl|backup|idmap|keepattrs|mountoptions|mp|quota|replicate|ro|shared|size)"""


@pytest.mark.parametrize(
    ("options", "needs", "inert"),
    [(VM_OPTIONS, VM_NEEDS, VM), (CONTAINER_OPTIONS, CONTAINER_NEEDS, CONTAINER)],
    ids=["VM", "container"],
)
def test_each_option_has_a_row_or_names_nothing_on_the_host(options, needs, inert):
    names = {
        key.rstrip("0123456789") + suffix
        for key, option in options.items()
        for suffix in [f".{subkey}" for subkey in getattr(option, "keys", ())] or [""]
    }
    pattern = re.compile("|".join(inert.split()))
    with_row = {name for need in needs.values() for name in need.options.split()}
    assert {name for name in names if not pattern.fullmatch(name)} == with_row
