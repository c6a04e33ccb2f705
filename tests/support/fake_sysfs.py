"""A node's /sys in a directory, with the kernel's reactions to binding and to mediated devices."""

import shutil

from quorate.node.sysfs import DeviceError


class FakeSysfs:
    """``writes`` lists what was written. ``refused``: names of attributes whose write fails.

    ``unbindable``: addresses that vfio-pci does not accept.
    """

    def __init__(self, settings):
        self.at = settings.at
        self.writes = []
        self.refused = set()
        self.unbindable = set()
        self._native = {}
        self.at("/sys/bus/pci/drivers/vfio-pci").mkdir(parents=True)

    def add_pci(self, address, ids="8086:1521", *, group=None, driver="igb", device_class="020000"):
        path = self.at(f"/sys/devices/pci0000:00/{address}")
        vendor, device = ids.split(":")
        numbers = {"vendor": vendor, "device": device, "class": device_class}
        numbers |= {"subsystem_vendor": "15d9", "subsystem_device": "0001"}
        _fill(path, {name: f"0x{number}" for name, number in numbers.items()})
        _fill(path, {"driver_override": "(null)", "reset": ""})
        _link(self.at(f"/sys/bus/pci/devices/{address}"), path)
        if group is not None:
            _link(self.at(f"/sys/kernel/iommu_groups/{group}/devices/{address}"), path)
            _link(path / "iommu_group", self.at(f"/sys/kernel/iommu_groups/{group}"))
        self._native[address] = driver
        self._bind(path, driver)
        return path

    def add_mdev_type(self, device, name, available):
        _fill(device / "mdev_supported_types" / name, {"available_instances": available, "name": "GRID"})

    def add_usb(self, port, ids="0781:5581", *, device_class="00"):
        """Add a device, and its bus if that is new."""
        bus, _, ports = port.partition("-")
        if ports and not self.at(f"/sys/bus/usb/devices/usb{bus}").exists():
            self.add_usb(bus, "1d6b:0002", device_class="09")
        name = port if ports else f"usb{bus}"
        path = self.at(f"/sys/devices/usb/{name}")
        number = len(list(path.parent.glob("*"))) + 1
        _fill(path, dict(zip(("idVendor", "idProduct"), ids.split(":"), strict=True)))
        _fill(path, {"busnum": bus, "devnum": number, "devpath": ports or 0, "bDeviceClass": device_class})
        _fill(path, {"speed": 480, "product": "Ultra"})
        (path / f"{name}:1.0").mkdir()
        for target in (path, path / f"{name}:1.0"):
            _link(self.at(f"/sys/bus/usb/devices/{target.name}"), target)
        return path

    def add_disk(self, parent, name, number, *, mountpoint=None, holder=None, mounted_as=None):
        """``mounted_as``: the device number in the mount table, if it is another one."""
        path = parent / "block" / name
        _fill(path, {"dev": number})
        _link(self.at(f"/sys/class/block/{name}"), path)
        if holder:
            _fill(path / "holders/dm-1/dm", {"name": holder})
        if mountpoint:
            self.at("/proc/self").mkdir(parents=True, exist_ok=True)
            with self.at("/proc/self/mountinfo").open("a") as table:
                source = f"/dev/{name}" if mounted_as else "/dev/root"
                table.write(f"26 1 {mounted_as or number} / {mountpoint} rw shared:1 - ext4 {source} rw\n")
        return path

    def add_nic(self, parent, name, *, upper=None):
        path = parent / "net" / name
        _fill(path, {f"upper_{upper}": ""} if upper else {})
        _link(self.at(f"/sys/class/net/{name}"), path)

    def add_running_vm(self, vmid, *open_files):
        pid = 5000 + vmid
        argv = ["/usr/bin/qemu-system-x86_64", "-pidfile", f"/var/run/qemu-server/{vmid}.pid", ""]
        self.at(f"/proc/{pid}/fd").mkdir(parents=True)
        self.at(f"/proc/{pid}/cmdline").write_text("\0".join(argv))
        _fill(self.at("/var/run/qemu-server"), {f"{vmid}.pid": pid})
        for number, file in enumerate(open_files):
            self.at(f"/proc/{pid}/fd/{number}").symlink_to(file)

    def kill_vm(self, vmid):
        shutil.rmtree(self.at(f"/proc/{5000 + vmid}"))

    def driver(self, address):
        link = self.at(f"/sys/bus/pci/devices/{address}/driver")
        return link.readlink().name if link.is_symlink() else None

    def mdevs(self):
        return sorted(path.name for path in self.at("/sys/bus/mdev/devices").glob("*"))

    def write(self, path, text):
        """Stands in for `quorate.node.sysfs.write_attribute`."""
        if path.name in self.refused:
            raise DeviceError(f"unable to write '{text.strip()}' to '{path}': Device or resource busy")
        self.writes.append((path.name, text if path.name != "reset" else path.parent.name))
        device = self.at(f"/sys/bus/pci/devices/{text}")
        if path.name == "unbind":
            (device / "driver").unlink()
        elif path.name == "drivers_probe":
            override = (device / "driver_override").read_text().strip()
            if not (override == "vfio-pci" and text in self.unbindable):
                self._bind(device, override if override not in ("", "(null)") else self._native[text])
        elif path.name == "create":
            _count(path.parent, -1)
            _fill(self.at(f"/sys/bus/mdev/devices/{text}"), {"remove": "", "type": path.parent})
        elif path.name == "remove":
            _count(type(path)((path.parent / "type").read_text().strip()), 1)
            shutil.rmtree(path.parent)
        else:
            path.write_text(text)

    def _bind(self, device, driver):
        if driver is not None:
            self.at(f"/sys/bus/pci/drivers/{driver}").mkdir(exist_ok=True)
            (device / "driver").symlink_to(self.at(f"/sys/bus/pci/drivers/{driver}"))


def _count(mdev_type, change):
    file = mdev_type / "available_instances"
    left = int(file.read_text()) + change
    if left < 0:
        raise DeviceError("unable to write 'create': No space left on device")
    file.write_text(f"{left}\n")


def _fill(directory, attributes):
    directory.mkdir(parents=True, exist_ok=True)
    for name, value in attributes.items():
        (directory / name).write_text(f"{value}\n")


def _link(link, target):
    link.parent.mkdir(parents=True, exist_ok=True)
    link.symlink_to(target)
