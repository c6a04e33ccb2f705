"""Maps RBD images as block devices with the kernel's client.

``/dev/rbd/POOL/IMAGE`` is ambiguous between clusters, so devices are identified in sysfs. A mapping gets two
links: ``/dev/rbd-pve/FSID/POOL[/NAMESPACE]/IMAGE``, and to that one ``/dev/rbd-pve/storage/STORAGE/IMAGE``,
which can be named without asking Ceph.
"""

from __future__ import annotations

import contextlib
import errno
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.node.host import Host
from quorate.storage.backends.ceph.client import TIMEOUT, V2_PORT, CephClient
from quorate.storage.names import StorageError, VolumeInUseError
from quorate.storage.tools import ToolError

LINKS: Final = "/dev/rbd-pve"


@dataclass(frozen=True, slots=True)
class Mapping:
    device: Path
    fsid: str
    client_id: str
    """The number of the kernel's client among the image's watchers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KernelImage:
    """An image or snapshot as this node's kernel sees it. Methods raise StorageError."""

    host: Host
    client: CephClient
    storage: str
    pool: str
    namespace: str
    image: str
    snapshot: str | None = None

    @property
    def link(self) -> Path:
        return self.host.settings.at(f"{LINKS}/storage/{self.storage}/{self._name}")

    def find(self) -> Mapping | None:
        """Return the mapping. Queries Ceph only if a device of this name exists that we did not link."""
        candidates = [mapping for snapshot, mapping in self._candidates() if snapshot == self.snapshot]
        if not candidates:
            return None
        fsid = self._linked_fsid() or self._query_fsid()
        return next((mapping for mapping in candidates if mapping.fsid == fsid), None)

    def is_linked(self) -> bool:
        """Return whether `link` leads to this image's device."""
        mapping = self.find() if self.link.exists() else None
        return mapping is not None and self.link.resolve() == mapping.device

    def mapped_snapshots(self) -> set[str]:
        """Return the snapshots that may be mapped."""
        return {snapshot for snapshot, _ in self._candidates() if snapshot is not None}

    def map(self, *, rxbounce: bool) -> Path:
        """Map the image unless it is mapped, and return `link`."""
        with self._locked("map"):
            mapping = self.find() or self._map(rxbounce)
            _replace_link(self._cluster_link(mapping.fsid), mapping.device)
            _replace_link(self.link, self._cluster_link(mapping.fsid))
        return self.link

    def unmap(self) -> None:
        """Remove the mapping if there is one. Raises VolumeInUseError if the device is open."""
        if not self.link.is_symlink() and self.find() is None:
            return
        with self._locked("unmap"):
            mapping = self.find()
            if mapping is not None:
                try:
                    self.client.run("rbd", ["unmap", str(mapping.device)], self._what("unmap"))
                except ToolError as err:
                    if err.status == errno.EBUSY:
                        text = f"{self._what('unmap')}: '{mapping.device}' is in use"
                        raise VolumeInUseError(text) from err
                    raise
            if fsid := self._linked_fsid():
                self._cluster_link(fsid).unlink(missing_ok=True)
            self.link.unlink(missing_ok=True)

    @property
    def _name(self) -> str:
        return self.image if self.snapshot is None else f"{self.image}@{self.snapshot}"

    @property
    def _spec(self) -> str:
        return "/".join(filter(None, (self.pool, self.namespace, self._name)))

    def _what(self, action: str) -> str:
        return f"unable to {action} volume '{self.storage}:{self._name}'"

    def _map(self, rxbounce: bool) -> Mapping:
        options = ["rxbounce"] if rxbounce else []
        if self.client.monitors and all(monitor.port == V2_PORT for monitor in self.client.monitors):
            options.append("ms_mode=prefer-crc")  # by default the kernel speaks only protocol v1
        arguments = ["map", *(["--options", ",".join(options)] if options else []), self._spec]
        try:
            device = Path(self.client.run("rbd", arguments, self._what("map")).stdout.strip())
        except ToolError as err:
            if not self.host.settings.at("/sys/bus/rbd").exists():
                raise StorageError(f"{self._what('map')}: this node's kernel has no module 'rbd'") from err
            raise
        for _, mapping in self._candidates():
            if mapping.device.name == device.name:
                return mapping
        raise StorageError(f"{self._what('map')}: 'rbd map' reported '{device}', which is another image")

    def _candidates(self) -> Iterator[tuple[str | None, Mapping]]:
        """Yield (snapshot, mapping) for this image's name in any cluster."""
        for entry in self.host.settings.at("/sys/devices/rbd").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # another device is being mapped or unmapped
                if _attributes(entry, "name", "pool", "pool_ns") == [self.image, self.pool, self.namespace]:
                    snapshot, fsid, client = _attributes(entry, "current_snap", "cluster_fsid", "client_id")
                    device = self.host.settings.at(f"/dev/rbd{entry.name}")
                    mapping = Mapping(device, fsid, client.removeprefix("client"))
                    yield None if snapshot == "-" else snapshot, mapping

    def _cluster_link(self, fsid: str) -> Path:
        return self.host.settings.at(f"{LINKS}/{fsid}/{self._spec}")

    def _linked_fsid(self) -> str | None:
        try:
            match = re.search(rf"{LINKS}/([0-9a-f-]{{36}})/", str(self.link.readlink()))
        except FileNotFoundError:
            return None
        return match[1] if match else None

    def _query_fsid(self) -> str:
        return self.client.run("ceph", ["fsid"], self._what("identify")).stdout.strip()

    @contextlib.contextmanager
    def _locked(self, action: str) -> Iterator[None]:
        """Keep two processes from mapping the image twice."""
        path = self.host.settings.at(f"/var/lock/pve-manager/pve-rbd-{self.storage}-{self.image}")
        try:
            with file_lock(path, 2 * TIMEOUT, clock=self.host.clock):
                yield
        except (LockTimeoutError, OSError) as err:
            raise StorageError(f"{self._what(action)}: {err}") from err


def _attributes(entry: Path, *names: str) -> list[str]:
    return [(entry / name).read_text().strip() for name in names]


def _replace_link(link: Path, target: Path) -> None:
    link.parent.mkdir(parents=True, exist_ok=True)
    temporary = link.with_name(f".{link.name}")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(target)
    temporary.replace(link)
