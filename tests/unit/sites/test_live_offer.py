"""What a site accepts about a running VM, and what keeps one from moving."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest
from hypothesis import given

from quorate.guests.migration.vm.hardware import Hardware
from quorate.sites.connection import MALFORMED
from quorate.sites.live.offer import Offer, owner_blockers, parse_offer, standby_blockers
from tests.support.sites import damaged

CPU = "host,-md-clear,+kvm_pv_eoi,hv_spinlocks=0x1fff,vendor=GenuineIntel,+sse4.1"
OFFER = Offer(
    hardware=Hardware(machine="pc-q35-10.0+pve1", cpu=CPU, kvm=True, mtus="net0=1500,net12=0"),
    model="host",
    flags=["sse4_1", "3dnowprefetch"],
    capabilities=["auto-converge"],
    sizes={"scsi0": 1 << 30},
)
SENT = json.loads(json.dumps(OFFER.to_json()))


def test_offer_is_read_as_it_was_written():
    assert parse_offer(SENT) == OFFER


@pytest.mark.parametrize(
    "change",
    [
        {"machine": "pc-q35-7.2,firmware=/etc/shadow"},
        {"machine": "none"},
        {"cpu": "host -chardev"},
        {"cpu": "-host"},
        {"mtus": "net0=1500,romfile=x"},
        {"sizes": {"scsi0.file": 1}},
    ],
)
def test_offer_that_would_add_an_option_to_qemu_is_refused(change):
    with pytest.raises(ValueError, match="invalid"):
        parse_offer({**SENT, **change})


@given(damaged(SENT))
def test_damaged_offer_is_refused_or_names_no_file(fields):
    with suppress(*MALFORMED):
        hardware = parse_offer(fields).hardware
        assert not {*"/ \n"} & {*hardware.machine, *hardware.cpu, *hardware.mtus}


def test_standby_needs_every_device_and_a_bridge_for_every_nic():
    conf = {"net0": "virtio=BC:24:11:00:00:01,bridge=lan", "args": "-set by root"}
    assert not [*standby_blockers(conf, ["args", "freeze", "hookscript", "scsi0 (iops)"])]
    (lacking,) = standby_blockers(conf, ["hostpci0", "scsi1"])
    assert "hostpci0, scsi1" in lacking
    (unconnected,) = standby_blockers({**conf, "net1": "virtio=BC:24:11:00:00:02,link_down=1"}, [])
    assert "net1 would have no network" in unconnected


def test_inserted_medium_keeps_a_vm_from_moving():
    drives = {"ide0": "none,media=cdrom", "ide1": "local:100/vm-100-cloudinit.qcow2,media=cdrom"}
    assert not [*owner_blockers(drives)]
    (blocker,) = owner_blockers({**drives, "ide2": "local:iso/debian.iso,media=cdrom"})
    assert "--ide2 none,media=cdrom" in blocker
