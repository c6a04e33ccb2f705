"""Runs ``zfs`` and parses its lists."""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import Final, NamedTuple

from quorate.base.lock import file_lock, try_lock
from quorate.node.host import Host
from quorate.storage.driver import SnapshotIdentity
from quorate.storage.names import StorageError, VolumeExistsError, VolumeInUseError, VolumeMissingError
from quorate.storage.tools import TIMEOUT, ToolError, run_tool

BASE_SNAPSHOT: Final = "__base__"
CHANGE_TIMEOUT: Final = 600.0
"""Seconds. Every change waits for a transaction group, which takes minutes on an overloaded pool."""
BUSY_ATTEMPTS: Final = 6
"""One per second: udev opens a zvol for a moment after every change."""
COLUMNS: Final = "name,type,volsize,refquota,usedbydataset,creation,origin"

_SNAPSHOT_NAME: Final = re.compile(r"[A-Za-z0-9_.: -]{1,200}")
"""``zfs destroy`` would take a comma for a list and a percent sign for a range."""
_TEMPORARY: Final = re.compile(r"__transfer_[0-9a-f]{16}__")
_LOCKS: Final = "/run/lock/quorate-zfs"


class Dataset(NamedTuple):
    """``size``: the volsize of a zvol, or the refquota of a file system (0: none)."""

    name: str
    format: str
    size: int
    used: int
    created: int
    origin: str | None


def parse_datasets(text: str) -> list[Dataset]:
    """Parse the output of ``zfs list -Hp -o COLUMNS``."""
    datasets = []
    for line in text.splitlines():
        try:
            name, kind, volsize, refquota, used, created, origin = line.split("\t")
            form, size = ("raw", volsize) if kind == "volume" else ("subvol", refquota)
            parent = None if origin == "-" else origin
            datasets.append(Dataset(name, form, int(size), int(used), int(created), parent))
        except ValueError:
            raise StorageError(f"unexpected line from 'zfs list': {line[:200]!r}") from None
    return datasets


def snapshot_path(dataset: str, name: str) -> str:
    """Return ``DATASET@NAME``; refuse a name that could mean anything but one snapshot."""
    if _SNAPSHOT_NAME.fullmatch(name) is None:
        raise StorageError(f"invalid snapshot name '{name}': use letters, digits and '_.:-'")
    return f"{dataset}@{name}"


def list_datasets(dataset: str, what: str, *, depth: int) -> list[Dataset]:
    """List a dataset, and its children down to ``depth``. Raises VolumeMissingError."""
    options = ["-d", str(depth), "-t", "volume,filesystem", "-o", COLUMNS]
    return parse_datasets(_run(["list", "-Hp", *options, dataset], what, TIMEOUT))


def list_snapshots(dataset: str, what: str) -> dict[str, list[str]]:
    """Return the clones of each snapshot, by its name, oldest first."""
    options = ["-d", "1", "-t", "snapshot", "-s", "createtxg", "-o", "name,clones"]
    rows = (line.split("\t") for line in _run(["list", "-Hp", *options, dataset], what, TIMEOUT).splitlines())
    return {name.partition("@")[2]: [] if clones in ("", "-") else clones.split(",") for name, clones in rows}


def list_pins(dataset: str, what: str) -> dict[str, tuple[int, list[str]]]:
    """Return the number of holds and the clones of each snapshot, by its name."""
    options = ["-d", "1", "-t", "snapshot", "-s", "createtxg", "-o", "name,userrefs,clones"]
    rows = (line.split("\t") for line in _run(["list", "-Hp", *options, dataset], what, TIMEOUT).splitlines())
    return {
        name.partition("@")[2]: (int(holds), [] if clones in ("", "-") else clones.split(","))
        for name, holds, clones in rows
    }


def bookmarks_after(dataset: str, snapshot: str, what: str) -> list[str]:
    """List the bookmarks of later states, which prevent a rollback as later snapshots do."""
    options = ["-d", "1", "-t", "snapshot,bookmark", "-o", "name,createtxg"]
    rows = (line.split("\t") for line in _run(["list", "-Hp", *options, dataset], what, TIMEOUT).splitlines())
    created = {name: int(group) for name, group in rows}
    return sorted(
        name for name in created if "#" in name and created[name] > created[f"{dataset}@{snapshot}"]
    )


def identify_snapshots(dataset: str, what: str) -> list[SnapshotIdentity]:
    """List the snapshots with their GUIDs, oldest first."""
    options = ["-d", "1", "-t", "snapshot", "-s", "createtxg", "-o", "name,guid,creation"]
    rows = (line.split("\t") for line in _run(["list", "-Hp", *options, dataset], what, TIMEOUT).splitlines())
    return [SnapshotIdentity(name.partition("@")[2], guid, int(created)) for name, guid, created in rows]


def unchanged_since(snapshots: Mapping[str, str], what: str) -> dict[str, str]:
    """Return the GUID of the named snapshot for each dataset that still equals it."""
    if not (snapshots and (candidates := _list_unchanged(snapshots, what))):
        return {}
    # A flushed write may be only in the intent log, which ``written`` does not count
    pools = sorted({dataset.partition("/")[0] for dataset in candidates})
    run_tool(["zpool", "sync", *pools], what, timeout=CHANGE_TIMEOUT)
    return _list_unchanged({dataset: snapshots[dataset] for dataset in candidates}, what)


def _list_unchanged(snapshots: Mapping[str, str], what: str) -> dict[str, str]:
    options = ["-d", "1", "-t", "filesystem,volume,snapshot", "-s", "createtxg", "-o", "name,guid,written"]
    listing = run_tool(
        ["zfs", "list", "-Hp", *options, *snapshots], what, accept=(0, 1)
    )  # one may be missing
    is_whole = all(line.endswith("dataset does not exist") for line in listing.stderr.splitlines())
    return parse_unchanged(listing.stdout, snapshots) if is_whole else {}


def parse_unchanged(text: str, snapshots: Mapping[str, str]) -> dict[str, str]:
    """``written`` counts from the previous snapshot, so it must be 0 for the dataset and each later one."""
    guids, clean = {}, set()
    for path, guid, written in (row for line in text.splitlines() if len(row := line.split("\t")) == 3):
        dataset, _, name = path.partition("@")
        if name and name == snapshots.get(dataset):
            guids[dataset] = guid
        elif name and written != "0":
            guids.pop(dataset, None)
        elif not name and written == "0":
            clean.add(dataset)
    return {dataset: guid for dataset, guid in guids.items() if dataset in clean}


def properties(dataset: str, names: str, what: str) -> dict[str, str]:
    """Return the comma-separated properties; the value of one that is not set or does not apply is ``-``."""
    text = _run(["get", "-Hp", "-o", "property,value", names, dataset], what, TIMEOUT)
    return {name: value for name, _, value in (line.partition("\t") for line in text.splitlines())}


def change(arguments: Sequence[str], what: str) -> None:
    """Run a subcommand that changes the pool; the change is on stable storage when it returns."""
    _run(arguments, what, CHANGE_TIMEOUT)


def change_when_idle(host: Host, arguments: Sequence[str], what: str) -> None:
    """Like `change`, and retry while the dataset is busy. Raises VolumeInUseError if it stays so."""
    for _ in range(BUSY_ATTEMPTS - 1):
        try:
            return change(arguments, what)
        except VolumeInUseError:
            host.clock.sleep(1)
    return change(arguments, what)


@contextmanager
def temporary_name(host: Host) -> Iterator[str]:
    """Yield a name for a dataset or snapshot that `is_abandoned` once this block or process has ended."""
    name = f"__transfer_{secrets.token_hex(8)}__"
    path = host.settings.at(f"{_LOCKS}/{name}")
    with ExitStack() as stack:
        try:
            stack.enter_context(file_lock(path, 0, mode=0o600))
        except OSError as err:
            raise StorageError(f"unable to lock '{path}': {err.strerror}") from err
        stack.callback(path.unlink, missing_ok=True)
        yield name


def is_temporary(name: str) -> bool:
    return _TEMPORARY.fullmatch(name) is not None


def is_abandoned(host: Host, name: str) -> bool:
    """Return whether the name is from `temporary_name`, and its transfer no longer runs."""
    if not is_temporary(name):
        return False
    try:
        fd = os.open(host.settings.at(f"{_LOCKS}/{name}"), os.O_RDONLY)
    except FileNotFoundError:
        return True
    try:
        return try_lock(fd)
    finally:
        os.close(fd)


def _run(arguments: Sequence[str], what: str, timeout: float) -> str:
    try:
        return run_tool(["zfs", *arguments], what, timeout=timeout).stdout
    except ToolError as err:
        for ending, kind in (
            ("dataset does not exist", VolumeMissingError),
            ("dataset already exists", VolumeExistsError),
            ("is busy", VolumeInUseError),
        ):
            if ending in err.stderr:
                raise kind(str(err)) from err
        raise
