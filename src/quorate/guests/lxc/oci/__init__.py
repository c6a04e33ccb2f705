"""Creates a container's files and options from an OCI image archive."""

from __future__ import annotations

import hashlib
import mmap
import os
from contextlib import ExitStack
from functools import partial

from quorate.base.dataclass import dataclass
from quorate.base.errors import raising
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.jail.confined import KILL_TIMEOUT, TIMEOUT, jailed, printable, run_confined
from quorate.guests.lxc.jail.unpack import Destination, Guard, decompressor, detect_compression
from quorate.guests.lxc.oci.image_config import (
    ImageSettings,
    adopt_settings as adopt_settings,
    image_settings,
)
from quorate.guests.lxc.oci.layers import LayerError, apply_layer
from quorate.guests.lxc.oci.layout import Blob, LayoutError, read_image
from quorate.guests.lxc.setup.files import SetupError, Tree
from quorate.guests.lxc.setup.root_files import RootFiles
from quorate.node.host import Output


@dataclass(frozen=True, slots=True)
class Image:
    """``config``: the image's JSON object of that name."""

    layers: list[Blob]
    config: dict[str, object]
    arch: str | None


def node_architecture() -> str:
    return {"aarch64": "arm64", "riscv64": "riscv64"}.get(os.uname().machine, "amd64")


def open_image(destination: Destination, source: int, name: str, arch: str) -> Image | None:
    """Return None if the file is not an OCI archive. ``arch``: which image of several. Raises GuestError."""

    def work() -> object:
        try:
            return read_image(source, arch)
        except LayoutError as err:
            raise GuestError(f"unable to read the OCI image '{name}': {err}") from err

    found = run_confined(destination.root, destination.id_map, work, keep=[source], timeout=TIMEOUT)
    return Image([Blob(*layer) for layer in found[0]], found[1], found[2]) if found else None


def unpack_image(
    out: Output,
    destination: Destination,
    source: int,
    name: str,
    image: Image,
    *,
    ignore_errors: bool,
    limit: int,
) -> ImageSettings:
    """Apply the layers, and return the options that the image asks for. Raises GuestError."""
    if destination.keep_existing:
        raise GuestError("an OCI image needs a new root volume, since its layers delete and replace files")
    guard = Guard(out, destination, limit)

    def settings() -> object:
        tree = Tree(RootFiles())
        with raising(GuestError, ValueError, SetupError):
            found = image_settings(
                image.config, tree.read("/etc/passwd") or "", tree.read("/etc/group") or ""
            )
            for directory in found.directories:
                tree.make_directory(directory)
        return found

    try:
        with mmap.mmap(-1, 8) as unpacked:  # shared with the children
            for number, layer in enumerate(image.layers, 1):
                out.line(f"applying layer {number} of {len(image.layers)} ({layer.size >> 20} MiB)")
                _verify(source, layer)
                for warning in _apply(destination, source, layer, guard, unpacked, ignore_errors):
                    out.warning(printable(warning))
        return ImageSettings(*run_confined(destination.root, destination.id_map, settings))
    except GuestError as err:
        raise GuestError(f"unable to unpack '{name}': {err}") from err


def _verify(source: int, layer: Blob) -> None:
    algorithm, _, expected = layer.digest.partition(":")
    digest, end = hashlib.new(algorithm), layer.offset + layer.size
    for offset in range(layer.offset, end, 1 << 20):
        digest.update(os.pread(source, min(1 << 20, end - offset), offset))
    if digest.hexdigest() != expected:
        raise GuestError(f"layer {layer.digest} is truncated or damaged: get a complete copy")


def _apply(
    destination: Destination, source: int, layer: Blob, guard: Guard, unpacked: mmap.mmap, ignore_errors: bool
) -> list[str]:
    """Return warnings. The confined child cannot start a decompressor, so it reads from one in a jail."""
    compression = detect_compression(os.pread(source, 10, layer.offset))
    script = f"head -c {layer.size:d}" + (f" | {decompressor(compression)} -dc" if compression else "")
    os.lseek(source, layer.offset, os.SEEK_SET)

    def count(size: int) -> None:
        unpacked[:] = (int.from_bytes(unpacked[:]) + size).to_bytes(8)

    def work(stream: int) -> object:
        with raising(GuestError, LayerError):
            return apply_layer(stream, count, ignore_errors=ignore_errors)

    root, id_map = destination.root, destination.id_map
    with ExitStack() as stack:
        readable, writable = os.pipe()
        stack.callback(os.close, readable)
        with open(writable, "wb") as output, open(os.devnull, "wb") as errors:  # noqa: PTH123
            stdio = (source, output.fileno(), errors.fileno())
            reader = stack.enter_context(jailed(root, id_map, ["sh", "-c", script], stdio))
        warnings: list[str] = run_confined(
            root,
            id_map,
            partial(work, readable),
            timeout=None,
            keep=[readable],
            watch=lambda pid: guard.check(pid, int.from_bytes(unpacked[:])),
        )
        guard.check(reader.pid, int.from_bytes(unpacked[:]))
        if reader.wait(KILL_TIMEOUT) != 0:
            raise GuestError(f"layer {layer.digest} cannot be decompressed as '{compression}'")
    return warnings
