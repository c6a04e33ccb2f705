"""Finds out whether a pool holds any data, or an image elsewhere depends on it."""

from __future__ import annotations

import errno
import json
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, NamedTuple

from quorate.ceph.connection import Ceph, CephError

ERASURE: Final = 3
"""A pool's type in Ceph's OSD map."""
MAX_LISTED: Final = 10_000
"""Objects. A pool with more holds data, and is not listed."""
PARALLEL: Final = 8

_BOOKKEEPING: Final = frozenset(
    f"rbd_{name}"
    for name in (
        "children",
        "directory",
        "info",
        "mirroring",
        "namespace",
        "task",
        "trash",
        "trash_purge_schedule",
    )
)
"""The objects that RBD leaves in a pool after its last image."""


class Image(NamedTuple):
    """``space``: ``POOL[/NAMESPACE]``. ``trash_id``: only of an image in RBD's trash."""

    space: str
    name: str
    trash_id: str = ""

    def __str__(self) -> str:
        return f"'{self.space}/{self.name}'" + (" in RBD's trash" if self.trash_id else "")


def describe_content(ceph: Ceph, name: str, pools: Mapping[str, Mapping[str, Any]]) -> str | None:
    """Say what would be lost with a pool; None if Ceph shows that nothing would. Raises CephError."""
    if pools[name]["type"] != ERASURE and (images := list(_images(ceph, name))):
        return f"it holds {len(images)} images, such as {images[0]}"
    others = [
        image
        for other, pool in sorted(pools.items())
        if other != name
        and pool["type"] != ERASURE
        and not {"cephfs", "rgw"} & {*pool["application_metadata"]}
        for image in _images(ceph, other)
    ]
    if others:
        ceph.host.out.line(f"checking where {len(others)} images of other pools have their data")
        with ThreadPoolExecutor(PARALLEL) as workers:
            data_pools = list(workers.map(lambda image: _data_pool(ceph, image), others))
        if users := [image for image, data_pool in zip(others, data_pools, strict=True) if data_pool == name]:
            return f"it holds {len(users)} images' data, such as that of {users[0]}"
    if count := _count_objects(ceph, name):
        applications = ", ".join(sorted(pools[name]["application_metadata"])) or "an unknown application"
        return f"it holds {count} objects of {applications}"
    return None


def _images(ceph: Ceph, pool: str) -> Iterator[Image]:
    for space in (
        pool,
        *(f"{pool}/{row['name']}" for row in ceph.query("namespace", "ls", pool, tool="rbd")),
    ):
        yield from (Image(space, name) for name in ceph.query("ls", space, tool="rbd"))
        options = ("--all", "--format", "json")
        trash = ceph.run(["trash", "ls", space], f"list the trash of '{space}'", options=options, tool="rbd")
        yield from (Image(space, row["name"], row["id"]) for row in _parse(trash.stdout))


def _data_pool(ceph: Ceph, image: Image) -> str | None:
    """An image that is deleted meanwhile, or was deleted in part, has none."""
    pool, _, namespace = image.space.partition("/")
    which = f"--image-id={image.trash_id}" if image.trash_id else f"--image={image.name}"
    options = [f"--pool={pool}", *[f"--namespace={namespace}"] * bool(namespace), which, "--format", "json"]
    result = ceph.run(["info"], f"read {image}", options=options, accept=(0, errno.ENOENT), tool="rbd")
    return None if result.status else _parse(result.stdout).get("data_pool")


def _count_objects(ceph: Ceph, name: str) -> int:
    """The statistics lag behind, so they never prove that a pool is empty."""
    for pool in ceph.query("df")["pools"]:
        if pool["name"] == name and pool["stats"]["objects"] > MAX_LISTED:
            return int(pool["stats"]["objects"])
    options = (f"--pool={name}", "--all", "--format=json")
    listing = ceph.run(["ls"], f"list the objects of pool '{name}'", options=options, tool="rados")
    return sum(row["name"] not in _BOOKKEEPING for row in _parse(listing.stdout))


def _parse(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        raise CephError(f"Ceph returned invalid JSON: {text[:60]!r}") from None
