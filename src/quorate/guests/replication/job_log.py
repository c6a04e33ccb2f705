"""The log of a job's last run: ``/var/log/pve/replicate/JOB``."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.settings import Settings
from quorate.node.host import Output

DIRECTORY: Final = "/var/log/pve/replicate"


def log_path(settings: Settings, job: str) -> Path:
    return settings.at(f"{DIRECTORY}/{job}")


class JobLog(Output):
    """Replaces the job's log, and receives all output of a run. A full disk does not fail the run."""

    def __init__(self, settings: Settings, job: str, echo: Callable[[str], None] | None) -> None:
        self._path, self._job, self._echo = log_path(settings, job), job, echo
        with suppress(OSError):
            self._path.parent.mkdir(parents=True, exist_ok=True)
            self._path.touch(mode=0o640)
            self._path.write_bytes(b"")

    def line(self, text: str = "") -> None:
        stamp = time.strftime("%Y-%m-%d %H:%M:%S")
        with suppress(OSError), self._path.open("a", encoding="utf-8", errors="replace") as file:
            file.writelines(f"{stamp} {self._job}: {line}\n" for line in text.splitlines())
        if self._echo is not None:
            self._echo(text)

    def part(self, text: str) -> None:
        self.line(text)

    def error(self, text: str) -> None:
        self.line(text)

    def warning(self, text: str) -> None:
        self.line(f"WARN: {text}")
