"""The users and groups that a realm's last sync has found twice, for health. Raises CfsError."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.cfs.client import Cfs

MAX_NAMES: Final = 10
"""Of users, and of groups. The task's log has all."""
_DIRECTORY: Final = "priv/realm"


def read_names(cfs: Cfs, realm: str) -> list[str]:
    try:
        return cfs.read(_path(realm)).decode(errors="replace").splitlines()
    except FileNotFoundError:
        return []


def record_names(cfs: Cfs, realm: str, users: Iterable[str], groups: Iterable[str] | None) -> None:
    """None keeps the recorded groups, for a sync that has not checked them."""
    recorded = read_names(cfs, realm)
    if groups is None:
        groups = [name for name in recorded if "@" not in name]
    names = sorted(groups)[:MAX_NAMES] + sorted(users)[:MAX_NAMES]
    if not names:
        cfs.remove(_path(realm))
    elif names != recorded:
        cfs.make_directory(_DIRECTORY, mode=0o700)
        cfs.write(_path(realm), "".join(f"{name}\n" for name in names).encode(), mode=0o600)


def forget_names(cfs: Cfs, realm: str) -> None:
    cfs.remove(_path(realm))


def _path(realm: str) -> str:
    return f"{_DIRECTORY}/{realm}.ambiguous"
