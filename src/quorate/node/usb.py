"""Lists the node's USB devices from sysfs."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.settings import Settings
from quorate.node.sysfs import read_attribute

DEVICES: Final = "/sys/bus/usb/devices"
_HUB_CLASS: Final = 9


@dataclass(frozen=True, slots=True, kw_only=True)
class UsbDevice:
    """``id``: ``vvvv:pppp``. ``ports``: the path from the root hub, empty for that hub. ``speed``: Mbit/s."""

    path: Path
    id: str
    bus: int
    number: int
    ports: tuple[int, ...]
    device_class: int
    speed: str
    manufacturer: str
    product: str
    serial: str

    @property
    def port(self) -> str:
        """``BUS-PORT[.PORT...]``, as configs name it."""
        return f"{self.bus}-{'.'.join(map(str, self.ports))}"

    @property
    def is_hub(self) -> bool:
        return self.device_class == _HUB_CLASS

    @property
    def device_file(self) -> str:
        return f"/dev/bus/usb/{self.bus:03}/{self.number:03}"


def list_devices(settings: Settings) -> list[UsbDevice]:
    """Return all devices and hubs, sorted by port."""
    devices = []
    for path in settings.at(DEVICES).glob("*"):
        try:
            devices.append(_read(path))
        except ValueError:
            continue  # an interface of a device, or a device that has just been unplugged
    return sorted(devices, key=lambda device: (device.bus, device.ports))


def _read(path: Path) -> UsbDevice:
    def text(name: str) -> str:
        return read_attribute(path / name)

    return UsbDevice(
        bus=int(text("busnum")),
        number=int(text("devnum")),
        path=path.resolve(),
        id=f"{text('idVendor')}:{text('idProduct')}",
        ports=tuple(int(port) for port in text("devpath").split(".") if port != "0"),
        device_class=int(text("bDeviceClass"), 16),
        speed=text("speed"),
        manufacturer=text("manufacturer"),
        product=text("product"),
        serial=text("serial"),
    )
