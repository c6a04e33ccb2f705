"""What the owner tells about a running VM, and what keeps a standby from continuing it. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.guests.migration.vm.hardware import Hardware
from quorate.guests.qemu.config.drives import DISKS, NICS, Drive
from quorate.schema.properties import properties
from quorate.sites import messages
from quorate.sites.description import MAX_DISK_SIZE, MAX_DISKS

MAX_NAMES: Final = 1024
"""CPU flags, or QEMU's capabilities."""
MAX_TEXT: Final = 4096
_NAME: Final = r"\w[\w.-]{0,63}"
_MACHINE: Final = r"pc-(i440fx|q35)-\d{1,2}\.\d{1,2}(\.\d{1,2})?(\.pxe)?(\+pve\d{1,2})?"
_CPU: Final = rf"{_NAME}(,[+-]?{_NAME}(={_NAME})?)*"
_MTUS: Final = r"(net\d{1,2}=\d{1,5}(,net\d{1,2}=\d{1,5})*)?"
_INVISIBLE: Final = re.compile(
    r"affinity|cicustom|cipassword|cpulimit|freeze|hookscript|(keep)?hugepages|vmstatestorage"
)
"""Options that may stay behind, because the guest's devices do not depend on them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Offer:
    hardware: Hardware
    model: str
    """The CPU model that the standby's node must support; empty without KVM."""
    flags: list[str]
    """Of the owner's CPU."""
    capabilities: list[str]
    sizes: Mapping[str, int]
    """By key: what the guest sees of each disk."""

    def to_json(self) -> dict[str, Any]:
        hardware = {key: getattr(self.hardware, key) for key in ("machine", "cpu", "kvm", "mtus")}
        lists = {"flags": self.flags, "capabilities": self.capabilities}
        return {**hardware, **lists, "model": self.model, "sizes": dict(self.sizes)}


def parse_offer(values: object) -> Offer:
    """Parts of it become QEMU's arguments, so none can name a file. Raises what `MALFORMED` lists."""
    given = messages.mapping(values)
    if not (sizes := messages.mapping(given["sizes"], MAX_DISKS)).keys() <= {*DISKS}:
        raise ValueError("a disk has an invalid key")
    return Offer(
        hardware=Hardware(
            machine=_matching(_MACHINE, given["machine"]),
            cpu=_matching(_CPU, given["cpu"]),
            kvm=given["kvm"] is True,
            mtus=_matching(_MTUS, given["mtus"]),
        ),
        model=_matching(f"({_NAME})?", given["model"]),
        flags=parse_names(given["flags"]),
        capabilities=parse_names(given["capabilities"]),
        sizes={key: messages.natural(size, MAX_DISK_SIZE) for key, size in sizes.items()},
    )


def parse_names(value: object) -> list[str]:
    """Raises ValueError."""
    if not isinstance(value, list) or len(value) > MAX_NAMES:
        raise ValueError(f"expected at most {MAX_NAMES} names")
    return [_matching(_NAME, each) for each in value]


def standby_blockers(conf: Mapping[str, str], dropped: Collection[str]) -> Iterator[str]:
    """List what a standby with this config lacks. ``dropped``: the options that have not travelled."""
    # Only a link that is down keeps such a NIC from QEMU's NAT, and the guest's state would bring it up
    if nics := [key for key in NICS if key in conf and "bridge" not in properties(conf[key], "")]:
        yield f"{', '.join(nics)} would have no network: run 'pvesr site set NAME --target-bridge BRIDGE'"
    if lacking := [
        key for key in dropped if " " not in key and key not in conf and not _INVISIBLE.fullmatch(key)
    ]:
        yield f"its standby lacks {', '.join(lacking)}, which the running guest has"


def owner_blockers(conf: Mapping[str, str]) -> Iterator[str]:
    """List the media that would vanish while the guest reads them."""
    for key, drive in ((key, Drive.parse(conf[key])) for key in DISKS if key in conf):
        if drive.is_cdrom and drive.file != "none" and not drive.is_cloud_init:
            yield f"'{key}' has a medium, which does not travel: eject it with '--{key} none,media=cdrom'"


def _matching(pattern: str, value: object) -> str:
    if not isinstance(value, str) or len(value) > MAX_TEXT or not re.fullmatch(pattern, value, re.ASCII):
        raise ValueError("a name of the guest's hardware is invalid")
    return value
