"""What the modules of ACME share: their error, and their files in the cluster file system."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from quorate.base.errors import QuorateError
from quorate.cfs.client import Cfs
from quorate.config import datacenter
from quorate.config.lines import decode

DIRECTORY: Final = "priv/acme"


class AcmeError(QuorateError):
    """The text says what failed and what to do. It holds no secret."""


def read_text(cfs: Cfs, path: str) -> str:
    """A missing file is empty. Raises CfsError."""
    with suppress(FileNotFoundError):
        return decode(cfs.read(path), errors="surrogateescape")
    return ""


def write_private(cfs: Cfs, name: str, content: bytes) -> None:
    """Write a file in `DIRECTORY`. Raises CfsError."""
    cfs.make_directory(DIRECTORY, mode=0o700)
    cfs.write(f"{DIRECTORY}/{name}", content, mode=0o600)


def read_proxy(cfs: Cfs) -> str:
    return str(datacenter.parse(read_text(cfs, datacenter.FILE))[0].get("http_proxy", ""))
