"""Checks whether a directory can hold the temporary copy of a container's files."""

from __future__ import annotations

import os
import struct
from pathlib import Path
from typing import Final

_ID: Final = 100_000
_NO_ID: Final = 0xFFFFFFFF
_ACL_ENTRIES: Final = (
    (0x01, 6, _NO_ID),
    (0x04, 0, _NO_ID),
    (0x08, 4, _ID),
    (0x10, 4, _NO_ID),
    (0x20, 0, _NO_ID),
)
"""Tag, permissions and ID: owner, group, one named group, mask, others."""
_ATTRIBUTES: Final = {
    "system.posix_acl_access": struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *e) for e in _ACL_ENTRIES),
    "security.capability": struct.pack("<5I", 0x02000000, 0, 0, 0, 0),
    "user.probe": b"1",
}


def keeps_metadata(directory: Path) -> bool:
    """Return whether files keep their owner, ACL and extended attributes there. Raises OSError."""
    probe = directory / "probe"
    probe.touch(0o600, exist_ok=False)
    try:
        os.chown(probe, _ID, _ID)
        for name, value in _ATTRIBUTES.items():
            os.setxattr(probe, name, value)
        return probe.stat().st_uid == _ID and _ATTRIBUTES.keys() <= set(os.listxattr(probe))
    except OSError:
        return False
    finally:
        probe.unlink()
