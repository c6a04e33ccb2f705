"""Finds an image's layers and configuration in a tar archive with the OCI image layout."""

from __future__ import annotations

import hashlib
import json
import os
import re
import tarfile
from typing import Any, Final, NamedTuple

from quorate.base.errors import QuorateError

MAX_JSON: Final = 2 << 20
MAX_MEMBERS: Final = 10_000
MAX_LAYERS: Final = 256
"""Container engines stop at about half as many."""
MAX_NESTING: Final = 4

_TOP_LEVEL: Final = frozenset(
    (".", "blobs", "ingest", "oci-layout", "index.json", "manifest.json", "repositories")
)
_DIGEST: Final = re.compile(r"sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}")
_ARCHITECTURES: Final = {
    "amd64": "amd64",
    "386": "i386",
    "arm64": "arm64",
    "arm": "armhf",
    "riscv64": "riscv64",
}
_TRUNCATED: Final = "it is truncated or damaged: get a complete copy"


class LayoutError(QuorateError):
    """The archive is an OCI image that cannot be used."""


class Blob(NamedTuple):
    """A range of the archive."""

    digest: str
    offset: int
    size: int


def read_image(source: int, arch: str) -> tuple[list[Blob], dict[str, object], str | None] | None:
    """Return layers, ``config`` and architecture; None if the file is not an OCI archive."""
    members = _members(source)
    if "oci-layout" not in members:
        if any(name.startswith("blobs/") for name in members):
            raise LayoutError(_TRUNCATED)
        return None
    try:
        manifest = _load(source, members["index.json"])
        for _ in range(MAX_NESTING):
            if "manifests" in manifest:
                manifest = _load(source, _blob(members, _select(manifest["manifests"], arch)))
        image = _load(source, _blob(members, manifest["config"]))
        if image.get("os", "linux") != "linux" or "rootfs" not in image:
            raise LayoutError("it is not a Linux container image")
        if len(manifest["layers"]) > MAX_LAYERS:
            raise LayoutError(f"it has more than {MAX_LAYERS} layers")
        layers = [_blob(members, layer) for layer in manifest["layers"]]
        return layers, dict(image.get("config") or {}), _ARCHITECTURES.get(image.get("architecture"))
    except (KeyError, TypeError, AttributeError, ValueError, RecursionError) as err:
        raise LayoutError(f"its index, manifest or configuration is malformed ({err!r})") from err


def _members(source: int) -> dict[str, Blob]:
    """Return no members at the first name that an image layout lacks, so that a template costs little."""
    members: dict[str, Blob] = {}
    with open(source, "rb", closefd=False) as file:
        file.seek(0)
        try:
            with tarfile.TarFile(fileobj=file) as archive:
                for number, member in enumerate(archive):
                    name = member.name.removeprefix("./")
                    if name.partition("/")[0] not in _TOP_LEVEL and "oci-layout" not in members:
                        return {}
                    if number == MAX_MEMBERS:
                        raise LayoutError(f"it has more than {MAX_MEMBERS} files")
                    if member.isreg():
                        members[name] = Blob("", member.offset_data, member.size)
        except tarfile.TarError as err:
            if members:
                raise LayoutError(_TRUNCATED) from err
    return members


def _select(manifests: list[dict[str, Any]], arch: str) -> dict[str, Any]:
    """Choose the first image for the architecture; attestations have the platform ``unknown``."""
    for manifest in manifests:
        platform = manifest.get("platform")
        if not platform or (
            platform["os"] == "linux" and _ARCHITECTURES.get(platform["architecture"]) == arch
        ):
            return manifest
    if len(manifests) == 1:
        return manifests[0]
    raise LayoutError(f"it has no image for linux/{arch}")


def _blob(members: dict[str, Blob], descriptor: dict[str, Any]) -> Blob:
    digest = descriptor["digest"]
    if not _DIGEST.fullmatch(digest):
        raise LayoutError(f"{digest[:80]!a} is not a SHA-256 or SHA-512 digest")
    member = members.get(f"blobs/{digest.replace(':', '/')}")
    if member is None:
        raise LayoutError(f"it does not contain {digest}: get a complete copy")
    return member._replace(digest=digest)


def _load(source: int, blob: Blob) -> Any:
    if blob.size > MAX_JSON:
        raise LayoutError(f"its index, manifest or configuration is larger than {MAX_JSON >> 20} MiB")
    content = os.pread(source, blob.size, blob.offset)
    algorithm, _, expected = blob.digest.partition(":")
    hasher = hashlib.sha512 if algorithm == "sha512" else hashlib.sha256
    if expected and hasher(content).hexdigest() != expected:
        raise LayoutError(_TRUNCATED)
    return json.loads(content.decode("utf-8"))
