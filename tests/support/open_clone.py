"""The clone for everybody: the API's front is www-data, who may not enter root's home.

In a mount namespace of the tests' own, so that nothing of the machine's is opened.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from lab.readable import closed_to_others, make_readable
from lab.roots.layer import binds
from tests.support.private_mounts import MS_BIND, mount, private_mounts

ROOT = Path(__file__).resolve().parents[2]


@contextmanager
def open_clone(clone: Path = ROOT) -> Iterator[None]:
    """Inside, all users can read the clone's programs at its usual place."""
    make_readable(*binds(clone), below=clone)
    (clone / "artifacts").mkdir(exist_ok=True)  # so that what tests leave there stays
    here = Path.cwd()
    with private_mounts():
        closed = closed_to_others(clone)
        if closed is not None:
            _show_through(clone, closed)
            os.chdir(here if here.is_dir() else clone)  # by the new mounts
        yield


def _show_through(clone: Path, closed: Path) -> None:
    """Put an open directory over the closed one, with nothing in it but what the clone has."""
    handle = os.open(clone, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        behind = Path(f"/proc/self/fd/{handle}")
        entries = list(os.scandir(behind))
        mount("tmpfs", closed, "tmpfs", options="mode=755")
        clone.mkdir(parents=True, exist_ok=True)
        for entry in entries:
            place = clone / entry.name
            if entry.is_symlink():
                place.symlink_to(os.readlink(entry.path))  # noqa: PTH115
                continue
            place.mkdir() if entry.is_dir() else place.touch()
            mount(entry.path, place, flags=MS_BIND)
    finally:
        os.close(handle)
