"""Reads and changes the cluster's record of a repository's maintenance and damage. Raises CfsError."""

from __future__ import annotations

from collections.abc import Callable
from posixpath import dirname

from quorate.cfs.client import Cfs
from quorate.config.backup.repository import RepositoryState, parse_state, state_path
from quorate.config.lines import decode
from quorate.config.storage import FILE, parse_storages


def read_state(cfs: Cfs, storage: str) -> RepositoryState:
    try:
        return parse_state(cfs.read(state_path(storage)))
    except FileNotFoundError:
        return RepositoryState()


def write_state(cfs: Cfs, storage: str, state: RepositoryState) -> None:
    cfs.make_directory(dirname(state_path(storage)))
    cfs.write(state_path(storage), state.to_bytes())


def update_state(cfs: Cfs, storage: str, change: Callable[[RepositoryState], RepositoryState]) -> None:
    """Change the record under a lock, unless the storage was removed meanwhile."""
    with cfs.lock(f"repository-{storage}"):
        state = read_state(cfs, storage)
        if state.address or storage in parse_storages(decode(cfs.read_fresh(FILE) or b"")):
            write_state(cfs, storage, change(state))
