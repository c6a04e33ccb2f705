"""The ``zfs`` stream: what ``zfs send`` writes. A stream that fails leaves the target as it was."""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from tempfile import TemporaryFile
from typing import Final

from quorate.base.process.commands import start
from quorate.node.host import Host
from quorate.storage.backends.zfs import datasets as zfs
from quorate.storage.driver import Transfer
from quorate.storage.names import StorageError, VolumeMissingError
from quorate.storage.stall import kill_process
from quorate.storage.tools import run_tool

FORMAT: Final = "zfs"
MAX_HEADER: Final = 256 << 20
"""Bytes; libzfs has the same limit for the list of snapshots and properties."""

RECORD_SIZE: Final = 312
_BEGIN: Final = struct.Struct("=IIQQ")
"""Record type (0), length of the payload, magic, kind of stream and features."""
_MAGIC: Final = 0x2F5BACBAC
_KIND_MASK, _COMPOUND = 3, 2


def send(host: Host, dataset: str, out: int, transfer: Transfer, what: str) -> None:
    """Send a snapshot of the dataset; without ``transfer.snapshot``, a temporary one."""
    values = zfs.properties(dataset, "type,encryption", what)
    options = ["-p"]
    if transfer.base is not None:
        options = ["-R", "-I" if transfer.with_snapshots else "-i", zfs.snapshot_path(dataset, transfer.base)]
    elif transfer.with_snapshots:
        options = ["-R"]
    if values["encryption"] != "off":
        # OpenZFS 2.1 cannot decrypt a stream with properties, and the target has no key for a raw one
        if options != ["-p"] or values["type"] != "volume":
            raise StorageError(
                f"{what}: '{dataset}' is encrypted: only the current state or one snapshot of an encrypted"
                " zvol can be sent; delete its snapshots, or use 'zfs send --raw'"
            )
        options = []
    snapshots = remove_abandoned_snapshots(host, dataset, what)
    for name in (transfer.base, transfer.snapshot):
        if name is not None and name not in snapshots:
            raise StorageError(f"{what}: snapshot '{dataset}@{name}' doesn't exist")
    with ExitStack() as stack:
        name = transfer.snapshot
        if name is None:
            name = stack.enter_context(zfs.temporary_name(host))
            stack.callback(discard, host, f"{dataset}@{name}")
            zfs.change(["snapshot", f"{dataset}@{name}"], what)
        run_tool(["zfs", "send", *options, zfs.snapshot_path(dataset, name)], what, timeout=None, stdout=out)


@contextmanager
def received(host: Host, parent: str, source: int, excluded: Sequence[str], what: str) -> Iterator[str]:
    """Receive a full stream into a temporary child of ``parent``, which is destroyed if the block fails.

    ``excluded``: the properties that are not taken from the stream.
    """
    for child in zfs.list_datasets(parent, what, depth=1):
        if zfs.is_abandoned(host, child.name.removeprefix(f"{parent}/")):
            discard(host, child.name)
    with zfs.temporary_name(host) as name:
        dataset = f"{parent}/{name}"
        try:
            run_tool(receive_command(dataset, excluded), what, timeout=None, stdin=source)
            for snapshot in filter(zfs.is_temporary, zfs.list_snapshots(dataset, what)):
                zfs.change(["destroy", f"{dataset}@{snapshot}"], what)
            yield dataset
        except BaseException:
            discard(host, dataset)
            raise


def check_snapshot(dataset: str, name: str | None, what: str) -> None:
    """Check that the stream brought the snapshot that the caller expects, if any."""
    if name is not None and name not in zfs.list_snapshots(dataset, what):
        raise StorageError(f"{what}: the stream does not contain snapshot '{name}'")


def remove_abandoned_snapshots(host: Host, dataset: str, what: str) -> list[str]:
    """Destroy the temporary snapshots of exports that were killed; return the others, oldest first."""
    kept = []
    for name in zfs.list_snapshots(dataset, what):
        if zfs.is_abandoned(host, name):
            discard(host, f"{dataset}@{name}")
        else:
            kept.append(name)
    return kept


def read_header(source: int, what: str) -> tuple[bytes, bool]:
    """Read a stream's first records; return them, and whether they list the sender's snapshots."""
    header = _read(source, RECORD_SIZE, what)
    kind, length, magic, version = _BEGIN.unpack_from(header)
    if (kind, magic) != (0, _MAGIC) or length > MAX_HEADER:
        raise StorageError(f"{what}: this is not a stream of 'zfs send'")
    if version & _KIND_MASK != _COMPOUND:
        return header, False
    return header + _read(source, length + RECORD_SIZE, what), True


def _read(source: int, length: int, what: str) -> bytes:
    data = bytearray()
    while len(data) < length:
        try:
            piece = os.read(source, length - len(data))
        except OSError as err:
            raise StorageError(f"{what}: {err.strerror}") from err
        if not piece:
            raise StorageError(f"{what}: incomplete stream")
        data += piece
    return bytes(data)


@contextmanager
def prefixed(header: bytes, source: int) -> Iterator[int]:
    """Yield a descriptor that delivers ``header``, then the rest of ``source``."""
    with TemporaryFile() as file, ExitStack() as stack:
        file.write(header)
        file.flush()
        reader, writer = os.pipe()
        stack.callback(os.close, reader)
        try:
            argv = ["cat", f"/proc/{os.readlink('/proc/self')}/fd/{file.fileno()}", "-"]  # noqa: PTH115
            stack.callback(kill_process, start(argv, stdin=source, stdout=writer))
        finally:
            os.close(writer)
        yield reader


def receive_command(dataset: str, excluded: Sequence[str]) -> list[str]:
    return ["zfs", "receive", "-u", *(word for name in excluded for word in ("-x", name)), dataset]


def discard(host: Host, dataset: str, *options: str) -> None:
    """Destroy a dataset or snapshot of ours without hiding an error; the next transfer tries again."""
    try:
        with suppress(VolumeMissingError):
            zfs.properties(dataset, "type", f"unable to find '{dataset}'")
            zfs.change_when_idle(host, ["destroy", "-r", *options, dataset], f"unable to destroy '{dataset}'")
    except StorageError as err:
        host.out.error(str(err))
