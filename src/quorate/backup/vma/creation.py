"""Packs configuration files and raw images into a new archive, as after repairing an extracted one."""

from __future__ import annotations

import os
import time
import uuid
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import BinaryIO, Final

from quorate.backup.vma.layout import CLUSTER, MAX_BLOB, MAX_DEVICES, Device, Header, VmaError
from quorate.backup.vma.writer import FILLED_SLOTS, VmaWriter
from quorate.base.durable import sync_directory

_OTHER_FORMATS: Final = (b"QFI\xfb", b"KDMV", b"vhdxfile", b"conectix", b"<<< ", b"# Disk Descriptor")
_RAW: Final = "format=raw:"


def create_archive(path: Path, configs: Sequence[Path], disks: Sequence[str]) -> None:
    """``disks``: each ``[format=raw:]NAME=FILE``. Leaves nothing behind if it fails. Raises VmaError."""
    if len(disks) > MAX_DEVICES:
        raise VmaError(f"an archive holds at most {MAX_DEVICES} disks")
    try:
        with ExitStack() as undo, ExitStack() as files:
            contents = {
                each.name: files.enter_context(each.open("rb")).read(MAX_BLOB + 1) for each in configs
            }
            images = dict(_open_image(disk, files) for disk in disks)
            if (len(contents), len(images)) != (len(configs), len(disks)):
                raise VmaError("two configuration files or two disks have the same name")
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
            undo.callback(path.unlink)
            with os.fdopen(descriptor, "wb") as archive:
                _write(archive, contents, images)
                archive.flush()
                os.fsync(descriptor)
            sync_directory(path.parent)
            undo.pop_all()
    except OSError as err:
        raise VmaError(f"unable to create '{path}': {err}") from err


def _open_image(text: str, files: ExitStack) -> tuple[str, BinaryIO]:
    name, _, path = text.removeprefix(_RAW).partition("=")
    if not name or not path or name == "format":
        raise VmaError(f"expected NAME=FILE with a raw image, such as 'drive-scsi0=disk.raw', not '{text}'")
    image = files.enter_context(Path(path).open("rb"))  # noqa: SIM115
    if not text.startswith(_RAW) and image.read(32).startswith(_OTHER_FORMATS):
        raise VmaError(
            f"'{path}' does not look like a raw image: convert it with 'qemu-img convert -O raw', or give"
            f" '{_RAW}{text}' if it is one"
        )
    return name, image


def _write(archive: BinaryIO, configs: Mapping[str, bytes], images: Mapping[str, BinaryIO]) -> None:
    devices = dict(enumerate((Device(name, image.seek(0, os.SEEK_END)) for name, image in images.items()), 1))
    writer = VmaWriter(
        Header(uuid=uuid.uuid4().bytes, ctime=int(time.time()), configs=configs, devices=devices)
    )
    archive.writelines(writer.begin())
    for number, image in enumerate(images.values(), 1):
        offset = image.seek(0)
        while data := image.read(FILLED_SLOTS * CLUSTER):
            archive.writelines(writer.add(number, offset, memoryview(data)))
            offset += len(data)
    archive.writelines(writer.finish())
