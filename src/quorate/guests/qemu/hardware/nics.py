"""NICs and their network backends. `taps` connects those to their bridges. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.guests.qemu.config.drives import MODELS, NICS, Nic
from quorate.guests.qemu.hardware.boot import boot_indexes
from quorate.guests.qemu.hardware.context import CommandLineError, Vm
from quorate.guests.qemu.hardware.items import Device, Item, Netdev, Properties, Value
from quorate.guests.qemu.hardware.pci import address
from quorate.schema.properties import properties

RUNNING_MTUS: Final = "running-nets-host-mtu"
"""Key of the MTUs that a saved or migrating guest was told: ``net0=9000,net1=0``; 0 stands for none."""
ETHERNET_MTU: Final = 1500
MIN_MTU: Final = 576

_PXE_ROMS: Final = {"i82551": "eepro100", "i82557b": "eepro100", "i82559er": "eepro100"}
_ISA_MODEL: Final = "ne2k_isa"


def nics(vm: Vm) -> Iterator[Item]:
    """Yield each NIC's backend and device."""
    indexes = boot_indexes(vm)
    for key in (key for key in NICS if key in vm.conf):
        nic = vm.nic(key)
        queues = int(nic.options.get("queues", "0")) if nic.model == "virtio" else 0
        yield netdev(vm, key, nic, queues)
        place: Properties = {} if nic.model == _ISA_MODEL else address(vm, key)
        settings: dict[str, Value] = {"mac": mac_of(key, nic), "netdev": key, **place, "id": key}
        if nic.model == "virtio":
            settings |= _virtio(vm, key, nic, queues)
        if vm.machine.pxe and place:
            settings["romfile"] = f"pxe-{_PXE_ROMS.get(nic.model, nic.model.partition('-')[0])}.rom"
        yield Device(MODELS[nic.model], {**settings, "bootindex": indexes.get(key)})


def tap_name(vmid: int, number: int) -> str:
    """Return the name of the node's network device that belongs to a VM's NIC."""
    return f"tap{vmid}i{number}"


def netdev(vm: Vm, key: str, nic: Nic, queues: int) -> Netdev:
    """Return a tap, or QEMU's NAT for a NIC without a bridge."""
    if nic.bridge is None:
        for subkey in ("tag", "trunks", "rate"):
            if subkey in nic.options:
                vm.ignore(key, subkey, "needs a bridge")
        return Netdev("user", {"id": key, "hostname": vm.conf.get("name", f"vm{vm.vmid}")})
    return Netdev(
        "tap",
        {
            "id": key,
            "ifname": tap_name(vm.vmid, NICS.index(key)),
            "script": "no",
            "downscript": "no",
            "vhost": (vm.node.vhost and nic.model == "virtio") or None,
            "queues": queues if queues > 1 else None,
        },
    )


def mac_of(key: str, nic: Nic) -> str:
    """Return the NIC's MAC address. Raises CommandLineError."""
    if nic.mac is None:
        raise CommandLineError(f"'{key}': no MAC address")
    return nic.mac


def _virtio(vm: Vm, key: str, nic: Nic, queues: int) -> dict[str, Value]:
    settings: dict[str, Value] = {}
    if vm.version >= (7, 1):
        settings |= {"rx_queue_size": 1024, "tx_queue_size": 256}
    if queues > 1:
        settings |= {"vectors": 2 * queues + 2, "mq": True, "packed": vm.version >= (7, 1) or None}
    if nic.bridge is not None:
        settings["host_mtu"] = _host_mtu(vm, key, nic, nic.bridge)
    return settings


def _host_mtu(vm: Vm, key: str, nic: Nic, bridge: str) -> int | None:
    """Return the MTU to tell the guest. A running guest keeps the one that it was told at its start."""
    limit = vm.node.bridge_mtu(bridge)
    configured = int(nic.options.get("mtu", "1"))
    running = properties(vm.conf.get(RUNNING_MTUS, ""), "").get(key) if vm.node.resumes else None
    if running is not None:
        mtu = int(running)
    else:
        mtu = (limit or ETHERNET_MTU) if configured == 1 else configured
    if running != "0" and mtu < MIN_MTU:
        raise CommandLineError(f"'{key}': MTU {mtu} is below the minimum of {MIN_MTU}")
    if limit is not None and mtu > limit:
        raise CommandLineError(
            f"'{key}': MTU {mtu} is above that of bridge '{bridge}' on node '{vm.node.name}', {limit}:"
            " raise the bridge's MTU, or lower the NIC's"
        )
    is_told = running is not None or mtu != ETHERNET_MTU or vm.version >= (10, 0, 1)
    return mtu if is_told and mtu else None
