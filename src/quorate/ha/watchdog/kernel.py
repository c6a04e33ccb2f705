"""The kernel's watchdog interface: ioctls, sysfs attributes and modules. Tests substitute a subclass."""

from __future__ import annotations

import fcntl
import os
import re
import struct
from pathlib import Path
from typing import Final

from quorate.base.process.commands import CommandError, run_command
from quorate.base.settings import Settings
from quorate.ha.watchdog.state import WatchdogError

# From linux/watchdog.h
CARD_RESET: Final = 0x0020
MAGIC_CLOSE: Final = 0x0100
PRETIMEOUT: Final = 0x0200
ALARM_ONLY: Final = 0x0400
_GET_SUPPORT: Final = 0x80285700
_SET_OPTIONS: Final = 0x80045704
_DISABLE_CARD: Final = 1
_ENABLE_CARD: Final = 2
_SET_TIMEOUT: Final = 0xC0045706
_GET_TIMEOUT: Final = 0x80045707
_SET_PRETIMEOUT: Final = 0xC0045708
_GET_PRETIMEOUT: Final = 0x80045709
_INFO: Final = struct.Struct("II32s")
_INT: Final = struct.Struct("i")

_CONTAINER_MARKERS: Final = ("/run/systemd/container", "/run/.containerenv", "/.dockerenv")
_MISC_DEVICE: Final = os.makedev(10, 130)
"""/dev/watchdog, the older name of watchdog0."""
_MAX_LOG_RECORD: Final = 8192


class Kernel:
    """The ioctls raise OSError."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings

    def in_container(self) -> bool:
        return any(self.settings.at(marker).exists() for marker in _CONTAINER_MARKERS)

    def load_module(self, name: str) -> None:
        """Raises WatchdogError."""
        try:
            run_command(["modprobe", name])
        except CommandError as err:
            raise WatchdogError(
                f"cannot load the watchdog module '{name}': {err.stderr.strip() or err.reason}; "
                f"set WATCHDOG_MODULE in {self.settings.ha_defaults} to a module for this machine"
            ) from err

    def identify(self, fd: int) -> tuple[str, int]:
        """Return the driver's name and option flags."""
        flags, _, name = _INFO.unpack(fcntl.ioctl(fd, _GET_SUPPORT, bytes(_INFO.size)))
        return name.partition(b"\0")[0].decode(errors="replace"), flags

    def set_running(self, fd: int, running: bool) -> None:
        fcntl.ioctl(fd, _SET_OPTIONS, _INT.pack(_ENABLE_CARD if running else _DISABLE_CARD))

    def set_timeout(self, fd: int, timeout: int) -> None:
        fcntl.ioctl(fd, _SET_TIMEOUT, _INT.pack(timeout))

    def get_timeout(self, fd: int) -> int:
        return int(_INT.unpack(fcntl.ioctl(fd, _GET_TIMEOUT, bytes(_INT.size)))[0])

    def set_pretimeout(self, fd: int, pretimeout: int) -> None:
        fcntl.ioctl(fd, _SET_PRETIMEOUT, _INT.pack(pretimeout))

    def get_pretimeout(self, fd: int) -> int:
        return int(_INT.unpack(fcntl.ioctl(fd, _GET_PRETIMEOUT, bytes(_INT.size)))[0])

    def attributes(self, fd: int, identity: str) -> Path | None:
        """Return the device's directory in sysfs. Older drivers, such as ipmi_watchdog, have none."""
        number = os.fstat(fd).st_rdev
        for directory in self.settings.at("/sys/class/watchdog").glob("watchdog*"):
            if number == _MISC_DEVICE:
                if directory.name == "watchdog0" and read_attribute(directory / "identity") == identity:
                    return directory
            elif read_attribute(directory / "dev") == f"{os.major(number)}:{os.minor(number)}":
                return directory
        return None

    def parameter(self, module: str, name: str) -> str | None:
        return read_attribute(self.settings.at(f"/sys/module/{module}/parameters/{name}"))

    def softdog_noboot(self) -> bool:
        """Return whether softdog only logs instead of resetting.

        sysfs does not show this parameter. The kernel log has it until it wraps; after that, the
        configuration of modprobe (which includes the kernel command line) is the best evidence.
        """
        if self.in_container():
            return False
        values = re.findall(r"softdog: initialized\. soft_noboot=(-?\d+)", self._kernel_log())
        if not values:
            try:
                config = run_command(["modprobe", "--showconfig"], check=False).stdout
            except CommandError as err:
                raise WatchdogError(f"cannot check the options of softdog: {err}") from err
            values = re.findall(r"^options softdog .*\bsoft[_-]noboot=(-?\d+)", config, re.MULTILINE)
        return bool(values) and int(values[-1]) != 0

    def _kernel_log(self) -> str:
        records = []
        try:
            with open(self.settings.at("/dev/kmsg"), "rb", buffering=0) as log:  # noqa: PTH123
                os.set_blocking(log.fileno(), False)
                while record := log.read(_MAX_LOG_RECORD):
                    if b"softdog" in record:
                        records.append(record)
        except OSError:
            pass  # unreadable, or overwritten while reading
        return b"".join(records).decode(errors="replace")


def read_attribute(path: Path) -> str | None:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return None
