"""Typed values of a container's config: mount points, NICs, devices, features, raw lines. Pure.

The parsers take stored text and keep sub-keys that they do not know. They raise ValueError, with the key in
the message, for a value that cannot be used. `catalog` checks what callers send.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import field, replace
from enum import Enum
from typing import Final, Self

from quorate.base.dataclass import dataclass
from quorate.config.guest import is_true
from quorate.config.keyvalue import KeyValues
from quorate.config.lines import Line
from quorate.guests.core.config.sizes import parse_size
from quorate.schema.formats import split_list
from quorate.schema.properties import properties

ROOTFS: Final = "rootfs"
MOUNT_POINTS: Final = (ROOTFS, *(f"mp{number}" for number in range(256)))
"""In the order in which they are mounted."""
UNUSED: Final = tuple(f"unused{number}" for number in range(256))
VOLUMES: Final = frozenset((*MOUNT_POINTS, *UNUSED))
NICS: Final = tuple(f"net{number}" for number in range(32))
DEVICES: Final = tuple(f"dev{number}" for number in range(256))

_SINGLE: Final = """
arch cmode console cores cpulimit cpuunits debug description entrypoint env features hookscript hostname lock
memory nameserver onboot ostype parent protection searchdomain startup swap tags template timezone tty
unprivileged
"""
KEYS: Final = frozenset((*_SINGLE.split(), *VOLUMES, *NICS, *DEVICES))
"""All that the current section can hold besides raw lines. ``parent`` names a snapshot."""

ARCHITECTURES: Final = ("amd64", "i386", "arm64", "armhf", "riscv32", "riscv64")
OS_TYPES: Final = (
    *("debian", "devuan", "ubuntu", "centos", "fedora", "opensuse", "archlinux", "alpine", "gentoo"),
    *("nixos", "unmanaged"),
)
MOUNT_OPTIONS: Final = ("discard", "lazytime", "noatime", "nodev", "noexec", "nosuid")
DEFAULT_ENTRYPOINT: Final = "/sbin/init"
DEFAULT_MEMORY: Final = 512
"""MiB."""
DEFAULT_TTYS: Final = 2
ENVIRONMENT: Final = "lxc.environment.runtime"
"""The raw key under which the file stores each variable of ``env``."""

_RAW: Final = re.compile(r"(lxc\.[\w.-]+)\s*[:=]\s*(.*)")
_NEW: Final = re.compile(r"(?:([^:/\s]+):)?(\d{1,9}(?:\.\d+)?)")
_TTY_DIRECTORY_UNUSED: Final = ("debian", "devuan", "ubuntu", "alpine", "gentoo")


class MountType(Enum):
    VOLUME = "volume"
    BIND = "bind"
    DEVICE = "device"


@dataclass(frozen=True, slots=True)
class MountPoint:
    """``rootfs``, ``mpN`` or ``unusedN``. ``volume``: a volume ID, a path of the node, or ``STORAGE:GIB``."""

    key: str
    volume: str
    options: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def parse(cls, key: str, text: str) -> Self:
        options = properties(text, "volume")
        volume = options.pop("volume", "")
        if not volume:
            raise ValueError(f"{key}: '{text}' names no volume")
        if key.startswith("mp") and not options.get("mp", "").strip("/"):
            raise ValueError(f"{key}: 'mp' must be a directory in the container other than '/'")
        for path in (volume, options.get("mp", "")):
            check_path(key, path)
        return cls(key, volume, options)

    def to_text(self) -> str:
        return _text(self.options, "mp", bare=("volume", self.volume))

    def with_options(self, volume: str | None = None, **options: str | None) -> Self:
        """Return a copy with another volume or sub-keys; None removes a sub-key."""
        return replace(self, volume=volume or self.volume, options=_merged(self.options, options))

    def plain(self) -> Self:
        """Return it without the options that only concern the container's own view of the files."""
        return self.with_options(mountoptions=None, idmap=None, acl=None, quota=None)

    @property
    def type(self) -> MountType:
        if not self.volume.startswith("/"):
            return MountType.VOLUME
        return MountType.DEVICE if self.volume.startswith("/dev/") else MountType.BIND

    @property
    def new(self) -> tuple[str | None, int] | None:
        """Storage (None: not named) and bytes, if the value asks for a new volume."""
        match = _NEW.fullmatch(self.volume)
        return (match[1], parse_size(f"{match[2]}G")) if match else None

    @property
    def volid(self) -> str | None:
        """The ID of the existing storage volume; None for a path or a volume still to be allocated."""
        return self.volume if self.type is MountType.VOLUME and self.new is None else None

    @property
    def path(self) -> str:
        """The absolute directory in the container."""
        inside = self.options.get("mp", "") if self.key != ROOTFS else ""
        return "/" + "/".join(filter(None, inside.split("/")))

    @property
    def size(self) -> int | None:
        """Bytes; None if not recorded."""
        try:
            return parse_size(self.options.get("size", ""))
        except ValueError:
            return None

    @property
    def read_only(self) -> bool:
        return is_true(self.options.get("ro"))

    @property
    def acl(self) -> bool | None:
        """None leaves the file system's default."""
        return is_true(self.options["acl"]) if "acl" in self.options else None

    @property
    def quota(self) -> bool:
        return is_true(self.options.get("quota"))

    @property
    def shared(self) -> bool:
        return is_true(self.options.get("shared"))

    @property
    def replicate(self) -> bool:
        return is_true(self.options.get("replicate", "1"))

    @property
    def backup(self) -> bool:
        """Whether a backup includes it: the root file system always, bind and device mounts never."""
        is_wanted = is_true(self.options.get("backup", "1"))
        return self.key == ROOTFS or (self.type is MountType.VOLUME and is_wanted)

    @property
    def is_in_backup(self) -> bool:
        """Whether the backup that has this line in its stored config contains the volume.

        Proxmox VE and quorate before 0.6 save only volumes with ``backup=1``, so backups state that flag.
        """
        return self.key == ROOTFS or (self.backup and "backup" in self.options)

    @property
    def keep_attributes(self) -> bool:
        return is_true(self.options.get("keepattrs"))

    @property
    def mount_options(self) -> list[str]:
        """Those of `MOUNT_OPTIONS`; anything else is ignored."""
        return [name for name in split_list(self.options.get("mountoptions", "")) if name in MOUNT_OPTIONS]

    @property
    def idmap(self) -> str | None:
        """See `idmap.mount_ranges`."""
        return self.options.get("idmap")


@dataclass(frozen=True, slots=True)
class Nic:
    """``netN``. ``name``: of the interface in the container."""

    key: str
    name: str
    options: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def parse(cls, key: str, text: str) -> Self:
        options = properties(text, "name")
        name = options.pop("name", "")
        if not re.fullmatch(r"(?a)[\w.-]{1,15}", name) or not name.strip("."):
            raise ValueError(f"{key}: 'name' must be an interface name of 1 to 15 characters, such as eth0")
        for number in ("tag", "mtu"):
            if not re.fullmatch(r"[0-9]{1,5}", options.get(number, "1")):
                raise ValueError(f"{key}: '{number}' must be a number")
        return cls(key, name, options)

    def to_text(self) -> str:
        return _text({"name": self.name, **self.options}, "name")

    def with_options(self, **options: str | None) -> Self:
        """Return a copy with other sub-keys; None removes one."""
        return replace(self, options=_merged(self.options, options))

    @property
    def index(self) -> int:
        return int(self.key.removeprefix("net"))

    @property
    def bridge(self) -> str | None:
        return self.options.get("bridge")

    @property
    def hwaddr(self) -> str | None:
        return self.options.get("hwaddr")

    @property
    def ip(self) -> str | None:
        """An address with prefix length, ``dhcp`` or ``manual``."""
        return self.options.get("ip")

    @property
    def ip6(self) -> str | None:
        """An address with prefix length, ``dhcp``, ``auto`` or ``manual``."""
        return self.options.get("ip6")

    @property
    def gw(self) -> str | None:
        return self.options.get("gw")

    @property
    def gw6(self) -> str | None:
        return self.options.get("gw6")

    @property
    def tag(self) -> int | None:
        return int(self.options["tag"]) if "tag" in self.options else None

    @property
    def trunks(self) -> list[str]:
        return split_list(self.options.get("trunks", ""))

    @property
    def mtu(self) -> int | None:
        return int(self.options["mtu"]) if "mtu" in self.options else None

    @property
    def firewall(self) -> bool:
        return is_true(self.options.get("firewall"))

    @property
    def link_down(self) -> bool:
        return is_true(self.options.get("link_down"))

    @property
    def host_managed(self) -> bool:
        """The node configures the addresses, not the container's own network files."""
        return is_true(self.options.get("host-managed"))


@dataclass(frozen=True, slots=True, kw_only=True)
class Device:
    """``devN``: a device of the node at the same path inside. ``uid``, ``gid``: as seen inside."""

    key: str
    path: str
    mode: int = 0o660
    uid: int = 0
    gid: int = 0
    deny_write: bool = False

    @classmethod
    def parse(cls, key: str, text: str) -> Self:
        options = properties(text, "path")
        path = options.get("path", "")
        if not path.startswith("/dev/") or path.endswith("/"):
            raise ValueError(f"{key}: the path must name a device below /dev")
        check_path(key, path)
        try:
            mode = int(options.get("mode", "0660"), 8) & 0o777
            uid, gid = int(options.get("uid", "0")), int(options.get("gid", "0"))
        except ValueError:
            raise ValueError(f"{key}: 'mode', 'uid' and 'gid' must be numbers") from None
        deny_write = is_true(options.get("deny-write"))
        return cls(key=key, path=path, mode=mode, uid=uid, gid=gid, deny_write=deny_write)


@dataclass(frozen=True, slots=True, kw_only=True)
class Features:
    """``features``. ``mount``: file system types that the container may mount."""

    nesting: bool = False
    keyctl: bool = False
    fuse: bool = False
    mknod: bool = False
    force_rw_sys: bool = False
    mount: frozenset[str] = frozenset()

    @classmethod
    def parse(cls, text: str | None) -> Self:
        options = properties(text or "", "")
        types = frozenset(split_list(options.get("mount", "")))
        if not all(re.fullmatch(r"(?a)\w+", name) for name in types):
            raise ValueError("features: 'mount' must list file system types, such as nfs;cifs")
        switches = ("nesting", "keyctl", "fuse", "mknod", "force_rw_sys")
        return cls(mount=types, **{name: is_true(options.get(name)) for name in switches})


def mount_points(conf: Mapping[str, str], *, unused: bool = False) -> Iterator[MountPoint]:
    """Yield the mount points in mounting order, then the ``unused`` volumes if wanted."""
    present = set(conf)
    keys = (*MOUNT_POINTS, *UNUSED) if unused else MOUNT_POINTS
    return (MountPoint.parse(key, conf[key]) for key in keys if key in present)


def nics(conf: Mapping[str, str]) -> Iterator[Nic]:
    present = set(conf)
    return (Nic.parse(key, conf[key]) for key in NICS if key in present)


def devices(conf: Mapping[str, str]) -> Iterator[Device]:
    present = set(conf)
    return (Device.parse(key, conf[key]) for key in DEVICES if key in present)


def free_unused(conf: Mapping[str, str]) -> str:
    """Return the first ``unusedN`` key that is not set."""
    for key in UNUSED:
        if key not in conf:
            return key
    raise ValueError(f"the container has {len(UNUSED)} unused volumes: delete some first")


def is_unprivileged(conf: Mapping[str, str]) -> bool:
    return is_true(conf.get("unprivileged"))


def hostname(vmid: int, conf: Mapping[str, str]) -> str:
    return conf.get("hostname") or f"CT{vmid}"


def tty_directory(conf: Mapping[str, str]) -> str:
    """Return the directory below the container's /dev that holds its ttys; empty for /dev itself."""
    return "" if is_unprivileged(conf) or conf.get("ostype") in _TTY_DIRECTORY_UNUSED else "lxc"


def check_path(key: str, path: str) -> None:
    """Raise ValueError for a path with a ``.`` or ``..`` component, or with control characters."""
    if {".", ".."} & set(path.split("/")) or not path.isprintable():
        raise ValueError(f"{key}: the path {path!r} must have no '.' or '..' part and no control character")


def raw_entries(section: KeyValues) -> list[tuple[str, str]]:
    """Return the section's ``lxc.*`` lines in their order, without those that store ``env``."""
    return [entry for line in section.lines if (entry := _raw(line)) and entry[0] != ENVIRONMENT]


def is_application(values: Mapping[str, str]) -> bool:
    """Return whether the container runs a program of its own instead of the distribution's init."""
    return values.get("entrypoint", "") not in ("", DEFAULT_ENTRYPOINT)


def unreadable_lines(section: KeyValues) -> list[Line]:
    """Return the lines that are neither options, raw lines nor comments. An empty list is no mistake."""
    others = (line for line in section.lines if not line.is_understood and _raw(line) is None)
    return [line for line in others if line.text.strip() not in ("tags:", "nameserver:", "searchdomain:")]


def add_raw_entry(section: KeyValues, key: str, value: str) -> None:
    """Append an ``lxc.*`` line. Raises ValueError if it would be read back as something else."""
    line = Line(f"{key}: {value}".rstrip(" "))
    if re.search(r"[\0\r\n]", line.text) or _raw(line) != (key, value.strip()):
        raise ValueError(f"'{key}' can't have the value {value!r} in a configuration file")
    place = len(section.lines)
    while place and not section.lines[place - 1].text.strip():
        place -= 1
    section.lines.insert(place, line)


def section_values(section: KeyValues) -> dict[str, str]:
    """Return all options of a section, including ``env`` and ``description``, which are stored specially."""
    values = dict(section.values)
    variables = [entry[1] for line in section.lines if (entry := _raw(line)) and entry[0] == ENVIRONMENT]
    if any(variables):
        values["env"] = "\0".join(filter(None, variables))
    if section.notes is not None:
        values["description"] = section.notes
    return values


def set_value(section: KeyValues, key: str, value: str | None) -> None:
    """Set or (None) remove an option; the inverse of `section_values`. Raises ValueError."""
    if key == "description":
        section.notes = value
    elif key == "env":
        section.lines[:] = [line for line in section.lines if (_raw(line) or ("",))[0] != ENVIRONMENT]
        section.values.pop(key, None)
        for variable in filter(None, (value or "").split("\0")):
            add_raw_entry(section, ENVIRONMENT, variable)
    elif value is None:
        section.values.pop(key, None)
    else:
        section.values[key] = value


def _raw(line: Line) -> tuple[str, str] | None:
    match = _RAW.fullmatch(line.text.strip()) if line.key is None else None
    return (match[1], match[2]) if match else None


def _merged(options: Mapping[str, str], changes: Mapping[str, str | None]) -> dict[str, str]:
    return {name: value for name, value in {**options, **changes}.items() if value is not None}


def _text(options: Mapping[str, str], first: str, bare: tuple[str, str] | None = None) -> str:
    """Write the default sub-key, then the required one, then the others sorted."""
    parts = [f"{name}={options[name]}" for name in sorted(options, key=lambda name: (name != first, name))]
    if bare is not None:
        parts.insert(0, "=".join(bare) if "=" in bare[1] else bare[1])
    return ",".join(parts)
