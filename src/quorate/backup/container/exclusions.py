"""How the patterns of excluded paths bear on a container's volumes. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import Final

STANDARD: Final = ("/tmp/?*", "/var/tmp/?*", "/var/run/?*.pid")
_ALL_ENTRIES: Final = re.compile(r"(/\??\*+)+$")


def covers(patterns: Iterable[str], path: str) -> bool:
    """Return whether a pattern excludes a directory, or all of its entries.

    A wildcard also matches a slash, as in tar, which excludes the most among the programs that save files.
    """
    for pattern in patterns:
        glob = _ALL_ENTRIES.sub("", pattern.rstrip("/")).replace("[^", "[!")
        glob = re.sub(r"\\(.)", r"[\1]", glob if pattern.startswith("/") else f"*/{glob}")
        if fnmatchcase(f"{path}/", f"{glob}/*"):
            return True
    return False


def standard_patterns(volume_paths: Collection[str]) -> list[str]:
    """Return those of `STANDARD` that match no file of the volumes at these paths, the root aside."""
    paths = [PurePosixPath(path) for path in volume_paths if path != "/"]
    directories = {pattern: PurePosixPath(pattern).parent for pattern in STANDARD}
    return [
        pattern
        for pattern, directory in directories.items()
        if not any(path.is_relative_to(directory) or directory.is_relative_to(path) for path in paths)
    ]
