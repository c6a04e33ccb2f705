"""Which RADOS objects make up an RBD image, and the capabilities for exactly those. Raises StorageError.

An image's header says where its data and its parent are. A confined QEMU can write that header, so nothing in
it is used before it is checked against records that the process cannot write.
"""

from __future__ import annotations

import errno
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from quorate.storage.backends.ceph.rbd_pool import Pool
from quorate.storage.names import StorageError
from quorate.storage.tools import ToolError

MAX_PARENTS: Final = 64
"""A clone of a clone, and so on."""

_READ: Final = "r class-read"
"""``rx`` would include the class methods that write."""
_WRITE: Final = "rwx"


class ForeignHeaderError(StorageError):
    """An image's header claims objects that are not the image's."""


@dataclass(frozen=True, slots=True)
class Layer:
    """An image or one of its ancestors. ``id``: it keeps that through renames."""

    pool: Pool
    id: str
    data_pool: str
    data_prefix: str


def read_layers(pool: Pool, image: str, snapshot: str | None = None) -> list[Layer]:
    """Return the image, then its ancestors. Raises ForeignHeaderError, VolumeMissingError."""
    details = pool.describe(image) if snapshot is None else _describe(pool, image, snapshot)
    layers: list[Layer] = []
    for _ in range(MAX_PARENTS):
        layers.append(layer := own_layer(pool, details))
        if (parent := details.get("parent")) is None:
            return layers
        pool = replace(pool, name=parent["pool"], namespace=parent.get("pool_namespace", ""))
        name = parent["image"]
        children = pool.client.json("rbd", ["children", "--all", pool.spec(name)], pool.what("read", name))
        if all(child["id"] != layer.id for child in children):
            raise ForeignHeaderError(f"names '{pool.spec(name)}' as its parent, but is no clone of it")
        details = _describe(pool, name, parent["snapshot"])
    raise ForeignHeaderError(f"has more than {MAX_PARENTS} ancestors")


def own_layer(pool: Pool, details: Mapping[str, Any]) -> Layer:
    """``details``: the output of ``rbd info``. No I/O. Raises ForeignHeaderError."""
    if reason := unsupported(details):
        raise ForeignHeaderError(reason)
    prefix = details["block_name_prefix"]
    if re.fullmatch(rf"rbd_data\.(\d+\.)?{re.escape(details['id'])}", prefix) is None:
        raise ForeignHeaderError(f"names the data of another image ({prefix!r})")
    return Layer(pool, details["id"], details.get("data_pool", pool.name), prefix)


def unsupported(details: Mapping[str, Any]) -> str | None:
    """Return why the objects of an image cannot be listed."""
    if details["format"] != 2:
        return "has Ceph's old image format"
    if details.get("parent", {}).get("trash"):
        return "is a clone of an image in Ceph's trash"
    return "is in the middle of an 'rbd migration'" if "migrating" in details["features"] else None


def grants(layers: list[Layer], image: str, *, is_written: bool) -> list[str]:
    """Return the OSD capabilities with which librbd opens the first of ``layers``. No I/O."""
    own, access = layers[0], _WRITE if is_written else _READ
    result = [
        _grant(_READ, own.pool, f"rbd_id.{image}"),
        _grant(_WRITE, own.pool, f"rbd_header.{own.id}"),  # even a reader registers a watch there
        _grant(access, own.pool, f"rbd_mirror_snapshot.{own.id}."),
        _grant(access, own.pool, f"journal.{own.id}"),
        *_data_grants(access, own),
    ]
    for parent in layers[1:]:
        result += [_grant(_READ, parent.pool, f"rbd_header.{parent.id}"), *_data_grants(_READ, parent)]
        result.append(_grant("class rbd dir_get_name", parent.pool, "rbd_directory"))
        result.append(_grant("class rbd trash_get", parent.pool, "rbd_trash"))
    for layer in layers:
        result.append(_grant("class rbd dir_state_assert", layer.pool, "rbd_directory"))
        for pool in (layer.pool, replace(layer.pool, namespace="")):
            result += [_grant(_READ, pool, name) for name in ("rbd_info", "rbd_mirroring")]
    return list(dict.fromkeys(result))


def journal_grants(own: Layer, image: str) -> list[str]:
    """Return the capabilities for the image's journal, also if mirroring is enabled only while it is open."""
    pool, what = own.pool, own.pool.what("read", image)
    numbers = {row["poolname"]: row["poolnum"] for row in pool.client.json("ceph", ["osd", "lspools"], what)}
    names = [pool.name]
    if "journaling" in pool.describe(image)["features"]:
        names.append(pool.client.json("rbd", ["journal", "info", pool.spec(image)], what).get("object_pool"))
    prefix = f"journal_data.{numbers[pool.name]}.{own.id}."
    return [_grant(_WRITE, replace(pool, name=name), prefix) for name in dict.fromkeys(names) if name]


def _data_grants(access: str, layer: Layer) -> Iterator[str]:
    yield _grant(access, layer.pool, f"rbd_object_map.{layer.id}")
    yield _grant(access, replace(layer.pool, name=layer.data_pool), f"{layer.data_prefix}.")


def _grant(access: str, pool: Pool, prefix: str) -> str:
    where = f"pool={_quoted(pool.name)} namespace={_quoted(pool.namespace)}"
    return f"allow {where} object_prefix {_quoted(prefix)} {access}"


def _quoted(name: str) -> str:
    if '"' in name:
        raise StorageError(f"no Ceph capability can name '{name}': use a name without quotes")
    return f'"{name}"'


def _describe(pool: Pool, image: str, snapshot: str) -> Any:
    try:
        return pool.client.json("rbd", ["info", pool.spec(image, snapshot)], pool.what("read", image))
    except ToolError as err:
        if err.status != errno.ENOENT:
            raise
        return pool.describe(image)  # the snapshot is deleted, and is kept only for its clones
