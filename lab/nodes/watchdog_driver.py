"""Runs watchdog-mux in a namespace node, answering the ioctls that the stand-in's FIFO lacks."""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path

from quorate.base.settings import Settings
from quorate.cli.daemons.watchdog_mux import main
from quorate.cli.framework.program import run_command_line
from quorate.ha.watchdog.kernel import MAGIC_CLOSE, Kernel
from quorate.ha.watchdog.state import WatchdogError

TIMEOUT, SET_TIMEOUT = 10, 0x80
"""As in watchdog.py, which a node cannot import."""


class StandInKernel(Kernel):
    """Makes no ioctl and loads no module. ``directory`` has the files that sysfs has for a real device."""

    def __init__(self, settings: Settings, directory: Path) -> None:
        super().__init__(settings)
        self._directory = directory
        self._timeout = 0

    def in_container(self) -> bool:
        return True

    def load_module(self, name: str) -> None:
        raise WatchdogError("a node in namespaces cannot load modules")

    def identify(self, fd: int) -> tuple[str, int]:
        if not stat.S_ISFIFO(os.fstat(fd).st_mode):
            raise OSError(errno.ENOTTY, os.strerror(errno.ENOTTY))
        return (self._directory / "identity").read_text(), MAGIC_CLOSE

    def set_running(self, fd: int, running: bool) -> None:
        if not running and (self._directory / "nowayout").exists():
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))

    def set_timeout(self, fd: int, timeout: int) -> None:
        """A device with another timeout than the usual one cannot be changed."""
        if timeout > TIMEOUT or self._initial_timeout() != TIMEOUT:
            raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))
        os.write(fd, bytes([SET_TIMEOUT | timeout]))
        self._timeout = timeout

    def get_timeout(self, fd: int) -> int:
        return self._timeout or self._initial_timeout()

    def _initial_timeout(self) -> int:
        return int((self._directory / "timeout").read_text())

    def attributes(self, fd: int, identity: str) -> Path:
        return self._directory


if __name__ == "__main__":
    run_command_line(
        "watchdog-mux", lambda argv: main(argv, StandInKernel(Settings(), Path(__file__).parent))
    )
