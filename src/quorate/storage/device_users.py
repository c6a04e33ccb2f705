"""Finds out whether a block device of this node is in use."""

from __future__ import annotations

import errno
import os
import re
from contextlib import suppress
from pathlib import Path


def is_in_use(device: Path) -> bool:
    """Return whether a device or one of its partitions is mounted, held by the kernel, or open in a process.

    For devices whose partitions are named ``DEVICEpN``. Raises OSError if the device cannot be opened.
    """
    try:
        os.close(os.open(device, os.O_RDONLY | os.O_EXCL))  # fails for mounts and device-mapper targets
    except OSError as err:
        if err.errno == errno.EBUSY:
            return True
        raise
    # Descriptors are compared by name: a stat of each would hang on a dead network share
    pattern = re.compile(rf"{re.escape(str(device.resolve()))}(p[0-9]+)?")
    for process in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208
        with suppress(OSError), os.scandir(f"/proc/{process}/fd") as descriptors:
            for descriptor in descriptors:
                with suppress(OSError):
                    if pattern.fullmatch(os.readlink(descriptor.path)):  # noqa: PTH115
                        return True
    return False
