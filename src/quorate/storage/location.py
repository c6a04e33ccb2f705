"""The location of a volume's data, and its syntax for QEMU and its tools. No I/O."""

from __future__ import annotations

from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.dataclass import dataclass

DEFAULT_MONITOR_PORT: Final = 3300


@dataclass(frozen=True, slots=True)
class File:
    path: Path


@dataclass(frozen=True, slots=True)
class BlockDevice:
    path: Path


@dataclass(frozen=True, slots=True)
class Directory:
    """A container's file tree."""

    path: Path


class Monitor(NamedTuple):
    """``host``: an IPv6 address has no brackets."""

    host: str
    port: int | None = None

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return host if self.port is None else f"{host}:{self.port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class RbdImage:
    """An image that QEMU opens through librbd. Without ``keyring``, Ceph is used without authentication."""

    pool: str
    image: str
    namespace: str | None = None
    snapshot: str | None = None
    conf: Path | None = None
    monitors: tuple[Monitor, ...] = ()
    user: str = "admin"
    keyring: Path | None = None


Location = File | BlockDevice | Directory | RbdImage


def filename(location: Location) -> str:
    """Return the name that ``pvesm path`` prints, and that ``qemu-img`` and ``-drive file=`` accept."""
    if not isinstance(location, RbdImage):
        return str(location.path)
    image = "/".join(filter(None, (location.pool, location.namespace, location.image))).replace(":", "\\:")
    parts = ["rbd", image if location.snapshot is None else f"{image}@{location.snapshot}"]
    if location.conf is not None:
        parts.append(f"conf={location.conf}")
    if location.monitors:
        monitors = ";".join(map(str, location.monitors)).replace(":", "\\:")
        parts += [f"mon_host={monitors}", f"auth_supported={_authentication(location)}"]
    if location.keyring is not None:
        parts += [f"id={location.user}", f"keyring={location.keyring}"]
    return ":".join(parts)


def block_node(location: Location) -> dict[str, object]:
    """Return the options of the protocol node for ``blockdev-add``."""
    if not isinstance(location, RbdImage):
        driver = "host_device" if isinstance(location, BlockDevice) else "file"
        return {"driver": driver, "filename": str(location.path)}
    node: dict[str, object] = {"driver": "rbd", "pool": location.pool, "image": location.image}
    optional = {"namespace": location.namespace, "snapshot": location.snapshot, "conf": location.conf}
    node |= {key: str(value) for key, value in optional.items() if value is not None}
    if location.keyring is not None:
        node["user"] = location.user
    if location.monitors:
        node["server"] = [
            {"host": host, "port": str(port or DEFAULT_MONITOR_PORT)} for host, port in location.monitors
        ]
        node["auth-client-required"] = [_authentication(location)]
    return node


def local_path(location: Location) -> Path | None:
    """Return the path in this node's file system; None if only QEMU can open the location."""
    return None if isinstance(location, RbdImage) else location.path


def _authentication(image: RbdImage) -> str:
    return "none" if image.keyring is None else "cephx"
