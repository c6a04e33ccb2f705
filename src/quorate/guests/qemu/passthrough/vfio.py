"""Binds PCI devices to vfio-pci, resets them, and creates and removes mediated devices.

Everything raises DeviceError.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from quorate.base.process.commands import CommandError
from quorate.guests.qemu.passthrough.syntax import MDEV_DIRECTORY
from quorate.node import pci, sysfs
from quorate.node.host import Host
from quorate.node.sysfs import DeviceError

DRIVER: Final = "vfio-pci"
MODPROBE_TIMEOUT: Final = 60.0
_PROBE: Final = "/sys/bus/pci/drivers_probe"


def bind(host: Host, device: pci.PciDevice) -> None:
    """Bind the device to vfio-pci. If that driver refuses it, the device returns to its old one.

    ``driver_override`` affects this device alone; ``new_id`` would also take every other one of its model.
    """
    if device.driver == DRIVER:
        return
    _load_driver(host)
    override, driver = device.path / "driver_override", device.path / "driver"
    sysfs.write_attribute(override, DRIVER)
    try:
        if device.driver is not None:
            sysfs.write_attribute(driver / "unbind", device.address)
    except sysfs.DriverHangsError:
        raise  # the kernel holds the device's lock, so another write would hang too
    except DeviceError:
        sysfs.write_attribute(override, "\n")
        raise
    with suppress(DeviceError):  # the link tells whether it worked
        sysfs.write_attribute(host.settings.at(_PROBE), device.address)
    sysfs.write_attribute(override, "\n")
    if sysfs.link_name(driver) != DRIVER:
        if device.driver is not None:
            sysfs.write_attribute(host.settings.at(_PROBE), device.address)
        raise DeviceError(f"{DRIVER} does not accept PCI device {device.address}: see 'dmesg'")


def reset(device: pci.PciDevice) -> None:
    """Reset the function, if it has a way to be reset by itself."""
    if (device.path / "reset").exists():
        sysfs.write_attribute(device.path / "reset", "1")


def create_mdev(host: Host, parent: pci.PciDevice, mdev_type: str, uuid: str) -> None:
    remove_mdev(host, uuid)  # an instance that was left behind may have another type or parent
    sysfs.write_attribute(parent.mdev_directory / mdev_type / "create", uuid)
    if not host.settings.at(f"{MDEV_DIRECTORY}/{uuid}").exists():
        raise DeviceError(f"PCI device {parent.address} did not create a '{mdev_type}': see 'dmesg'")


def remove_mdev(host: Host, uuid: str) -> None:
    """Remove the instance if it exists."""
    path = host.settings.at(f"{MDEV_DIRECTORY}/{uuid}/remove")
    if path.exists():
        sysfs.write_attribute(path, "1")


def _load_driver(host: Host) -> None:
    if not host.settings.at(f"/sys/bus/pci/drivers/{DRIVER}").is_dir():
        try:
            host.run(["modprobe", DRIVER], timeout=MODPROBE_TIMEOUT)
        except CommandError as err:
            raise DeviceError(f"unable to load the kernel module {DRIVER}: {err}") from err
