"""The images of one Ceph pool and namespace, through the ``rbd`` tool."""

from __future__ import annotations

import contextlib
import errno
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from quorate.storage.backends.ceph.client import CephClient, is_rejected, parse_json
from quorate.storage.backends.ceph.rbd_process import running
from quorate.storage.names import StorageError, VolumeMissingError
from quorate.storage.tools import ToolError

BASE_SNAPSHOT: Final = "__base__"
LIST_SECONDS_PER_IMAGE: Final = 0.2
"""Added to the time limit of a listing, which opens every image."""
LIST_TIMEOUT: Final = 60.0
_FULL: Final = "Disk quota exceeded|No space left"


class Image(NamedTuple):
    """``base``: the template's image in the same pool and namespace of which it is a linked clone."""

    name: str
    size: int
    base: str | None = None


class Snapshot(NamedTuple):
    name: str
    size: int
    protected: bool


class Watcher(NamedTuple):
    """A client that has an image open, or had until less than 30 s ago and did not close it."""

    host: str
    client_id: str


class Lock(NamedTuple):
    """``id`` begins with "auto" for Ceph's exclusive lock. ``holder``: such as ``client.4123``."""

    id: str
    holder: str
    address: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Pool:
    """Methods that take an image raise VolumeMissingError if it does not exist; all raise StorageError."""

    client: CephClient
    storage: str
    name: str
    namespace: str

    def spec(self, image: str | None = None, snapshot: str | None = None) -> str:
        """Return ``POOL[/NAMESPACE][/IMAGE[@SNAPSHOT]]``."""
        path = "/".join(filter(None, (self.name, self.namespace, image)))
        return path if snapshot is None else f"{path}@{snapshot}"

    def names(self) -> list[str]:
        """List the images by name, including those whose deletion was interrupted."""
        what = f"unable to list storage '{self.storage}'"
        try:
            names: list[str] = self.client.json("rbd", ["ls", self.spec()], what)
        except ToolError as err:
            if err.status != errno.ENOENT or is_rejected(err.stderr):
                raise
            if "namespace" in err.stderr:
                advice = f"create it with 'rbd namespace create {self.spec()}'"
                raise StorageError(f"{what}: namespace '{self.namespace}' does not exist: {advice}") from err
            if "error opening pool" in err.stderr:
                raise StorageError(f"{what}: Ceph has no pool '{self.name}'") from err
            raise
        return names

    def images(self) -> list[Image]:
        """List the images with two calls. One that cannot be opened (half-deleted) has size 0."""
        what, names = f"unable to list storage '{self.storage}'", self.names()
        if not names:
            return []
        timeout = LIST_TIMEOUT + LIST_SECONDS_PER_IMAGE * len(names)
        arguments = ["ls", "--long", "--format", "json", self.spec()]
        result = self.client.run("rbd", arguments, what, timeout=timeout, accept=(0, errno.ENOENT))
        images = {
            row["image"]: Image(row["image"], int(row["size"]), self._base(row.get("parent")))
            for row in parse_json(result.stdout, what)
            if "snapshot" not in row
        }
        broken = set(names) - set(images)
        if broken:  # or deleted in the meantime
            images |= {name: Image(name, 0) for name in broken.intersection(self.names())}
        return sorted(images.values())

    def describe(self, image: str) -> dict[str, Any]:
        """Return the output of ``rbd info``."""
        details: dict[str, Any] = self._query(image, "info")
        return details

    def used(self, image: str) -> int:
        """Return the bytes that an image and its snapshots occupy. Slow without the feature ``fast-diff``."""
        return sum(int(row["used_size"]) for row in self._query(image, "du")["images"])

    def snapshots(self, image: str) -> list[Snapshot]:
        """List an image's snapshots, oldest first."""
        rows = sorted(self._query(image, "snap", "ls"), key=lambda row: row["id"])
        return [Snapshot(row["name"], int(row["size"]), row["protected"] in ("true", True)) for row in rows]

    def changed_objects(self, image: str, old: str | None, new: str) -> list[tuple[int, int]]:
        """Return the ranges that were written or discarded between two snapshots, or until the second."""
        options = ["--whole-object", *(["--from-snap", old] if old else [])]  # which uses the object map
        rows = self._query(image, "diff", *options, snapshot=new)
        return sorted((int(row["offset"]), int(row["offset"]) + int(row["length"])) for row in rows)

    def children(self, image: str, snapshot: str | None = None) -> list[str]:
        """List the clones of a snapshot, or of all snapshots, including those in the trash."""
        rows = self._query(image, "children", "--all", snapshot=snapshot)
        return [
            "/".join(filter(None, (row["pool"], row.get("pool_namespace"), row["image"])))
            + (" (in Ceph's trash)" if row.get("trash") else "")
            for row in rows
        ]

    def watchers(self, image: str) -> list[Watcher]:
        return [
            Watcher(host_of(row["address"]), str(row["client"]))
            for row in self._query(image, "status")["watchers"]
        ]

    def locks(self, image: str) -> list[Lock]:
        return [Lock(row["id"], row["locker"], row["address"]) for row in self._query(image, "lock", "ls")]

    def change(self, action: str, image: str, *arguments: str) -> None:
        """Run a command that takes constant time. ``action``: a verb for the message, such as "resize"."""
        with self._naming_missing(image):
            self.client.run("rbd", arguments, self.what(action, image))

    def work(self, action: str, image: str, *arguments: str, report: Callable[[str], None]) -> None:
        """Like `change`, for a command whose duration depends on the image. ``report`` gets progress."""
        with self._naming_missing(image), running(self.client, arguments, self.what(action, image)) as rbd:
            rbd.finish(lambda done: report(f"{action} volume '{self.storage}:{image}': {done}% complete"))

    def what(self, action: str, image: str) -> str:
        return f"unable to {action} volume '{self.storage}:{image}'"

    def _query(self, image: str, *command: str, snapshot: str | None = None) -> Any:
        with self._naming_missing(image):
            return self.client.json("rbd", [*command, self.spec(image, snapshot)], self.what("read", image))

    def _base(self, parent: dict[str, str] | None) -> str | None:
        if parent is None or (parent["pool"], parent.get("pool_namespace", "")) != (
            self.name,
            self.namespace,
        ):
            return None
        is_base = parent["snapshot"] == BASE_SNAPSHOT and parent["image"].startswith("base-")
        return parent["image"] if is_base else None

    @contextlib.contextmanager
    def _naming_missing(self, image: str) -> Iterator[None]:
        """ENOENT can also mean a missing pool or keyring, which must not pass for a deleted disk."""
        try:
            yield
        except ToolError as err:
            if (
                err.status == errno.ENOENT
                and not re.search(_FULL, err.stderr)
                and (f"error opening image {image}:" in err.stderr or image not in self.names())
            ):
                raise VolumeMissingError(f"volume '{self.storage}:{image}' does not exist") from err
            raise


def host_of(address: str) -> str:
    """Return the IP address in a client's ``IP:PORT/NONCE``."""
    return re.sub(r"^v[12]:|:\d+/\d+$|[][]", "", address)
