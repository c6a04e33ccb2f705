"""Compares a LUN's names in /dev/disk/by-id with the identity that its disks report.

When a server maps another LUN under a known number, a rescan renews the disk's VPD pages in sysfs, but not
udev's links. Reading those pages does not contact the server.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.storage.backends.iscsi import multipath
from quorate.storage.tools import run_tool

_PREFIXES: Final = ("scsi-", "dm-uuid-mpath-")
_WWID: Final = re.compile(r"[23][0-9a-f]{16,32}")
_HEADER: Final = 4
"""Bytes before the content of a VPD page, and of each designator in page 0x83."""
_VENDOR_SPECIFIC: Final = 0
_STANDARD_TYPES: Final = (1, 2, 3, 8)
"""T10, EUI-64, NAA and SCSI name. A link's identifier starts with this digit."""


class LunNames:
    """The links of this node's SCSI disks. Devices are kernel names, such as ``sdb`` or ``dm-3``."""

    def __init__(self, root: Path) -> None:
        self._block, self._by_id = root / "sys/block", root / "dev/disk/by-id"
        self._links: dict[str, list[str]] = {}
        for link in sorted(self._by_id.glob("*")):
            if link.name.startswith(_PREFIXES):
                self._links.setdefault(self._device(link.name), []).append(link.name)

    def exists(self, name: str) -> bool:
        return os.path.exists(self._by_id / name)  # noqa: PTH110 - Path.exists raises for a long name

    def disks(self, device: str) -> list[str]:
        """Return the paths of a multipath device, or else the disk itself."""
        with suppress(OSError):  # a partition, or removed meanwhile
            return sorted(path.name for path in (self._block / device / "slaves").iterdir()) or [device]
        return [device]

    def mismatch(self, name: str, *, may_query: bool = False) -> str | None:
        """Return the problem and its cure if a link leads to another LUN, or is missing from its own.

        ``may_query``: ask the server about a disk that has no pages in sysfs. That raises StorageError.
        """
        if not self.exists(name):
            return next(filter(None, (self._missing_link(name, device) for device in self._links)), None)
        device = self._device(name)
        links = [link for each in {device, self._top(device)} for link in self._links.get(each, [])]
        for disk in self.disks(self._top(device)):
            if present := self._identifiers(disk):
                is_same = self._claims(disk, name, links) <= present
            else:
                is_same = not may_query or _query_identifier(disk) in set(map(_identifier, links))
            if not is_same:
                return (
                    f"/dev/{disk} is no longer LUN '{name}': check the LUN mapping on the server. If the"
                    f" change is intended, {self._cure(device)}"
                )
        return None

    def mismatches(self, disks: Sequence[str]) -> Iterator[str]:
        """Yield one `mismatch` for each changed device that has one of these disks."""
        for device, links in self._links.items():
            is_wanted = device == self._top(device) and not set(self.disks(device)).isdisjoint(disks)
            if is_wanted and (problem := self.mismatch(links[-1])):
                yield problem

    def _missing_link(self, name: str, device: str) -> str | None:
        if not any(_identifier(name) in self._identifiers(disk) for disk in self.disks(device)):
            return None
        wwids = [link for link in self._links[device] if _WWID.fullmatch(_identifier(link))]
        # Debian 13's sg3-utils creates no links from serial numbers, however often a disk is discovered
        if wwids and not _WWID.fullmatch(_identifier(name)) and not self.mismatch(wwids[-1]):
            return (
                f"this node's udev does not create the name '{name}'. If '{wwids[-1]}' is the same LUN,"
                " put that name into storage.cfg or the guest's config instead"
            )
        return f"LUN '{name}' is now /dev/{device}, which has another name: {self._cure(device)}"

    def _top(self, device: str) -> str:
        """Return the multipath device of a path, or else the device itself."""
        above = multipath.device_above(self._block / device)
        return above.name if above else device

    def _device(self, name: str) -> str:
        return Path(os.path.realpath(self._by_id / name)).name

    def _claims(self, disk: str, name: str, links: Sequence[str]) -> set[str]:
        """Return the identifiers that the disk must have. An administrator's alias contains none."""
        vendor = self._text(disk, "vendor")
        forms = (*map(str, _STANDARD_TYPES), f"S{vendor}", f"0{vendor}")
        claims = {claim for claim in map(_identifier, links) if claim.startswith(forms)}
        # The WWID counts for every name, since a server may give all its LUNs one serial number
        return {claim for claim in claims if claim == _identifier(name) or _WWID.fullmatch(claim)} or claims

    def _identifiers(self, disk: str) -> set[str]:
        """Return every identifier that scsi_id or sg3-utils can derive; none without VPD pages."""
        identifiers, qualified = set(), []
        if serial := self._read(disk, "vpd_pg80")[_HEADER:]:
            qualified.append(("S", serial.decode("latin-1")))
        for kind, data in _designators(self._read(disk, "vpd_pg83")):
            for text in (data.hex(), data.decode("latin-1")):
                if kind == _VENDOR_SPECIFIC:
                    qualified.append(("0", text))
                elif kind in _STANDARD_TYPES:
                    identifiers |= {_normal(f"{kind}{text}"), f"{kind}{_normal(text)}"}
        vendor, model = self._text(disk, "vendor"), self._text(disk, "model")
        gaps = ("", "_")  # scsi_id leaves none after a field that is full
        return identifiers | {
            f"{prefix}{vendor}{first}{model}{second}{_normal(text)}"
            for prefix, text in qualified
            for first in gaps
            for second in gaps
        }

    def _cure(self, device: str) -> str:
        device = self._top(device)
        commands = [f"multipath -f /dev/{device}"] if device.startswith("dm-") else []
        commands += [f"echo 1 > /sys/block/{disk}/device/delete" for disk in self.disks(device)]
        return (
            f"stop what uses /dev/{device} on this node, then run '{' && '.join(commands)}' so that it is"
            " discovered again"
        )

    def _text(self, disk: str, attribute: str) -> str:
        return _normal(self._read(disk, attribute).decode("latin-1"))

    def _read(self, disk: str, attribute: str) -> bytes:
        with suppress(OSError):
            return (self._block / disk / "device" / attribute).read_bytes()
        return b""


def _designators(page: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield type and content of the designators of the logical unit, without those of port and target."""
    rest = page[_HEADER:]
    while len(rest) >= _HEADER:
        end = _HEADER + rest[3]
        if not rest[1] & 0x30:
            yield rest[1] & 0x0F, rest[_HEADER:end]
        rest = rest[end:]


def _query_identifier(disk: str) -> str | None:
    argv = ["/lib/udev/scsi_id", "--export", "--whitelisted", f"--device=/dev/{disk}"]
    match = re.search(r"(?m)^ID_SERIAL=(.+)", run_tool(argv, f"unable to identify /dev/{disk}").stdout)
    return _normal(match[1]) if match else None


def _identifier(link: str) -> str:
    return next((_normal(link.removeprefix(prefix)) for prefix in _PREFIXES if link.startswith(prefix)), "")


def _normal(text: str) -> str:
    """The tools differ in how they replace or escape padding and punctuation."""
    return re.sub(r"(?:\\x[0-9a-f]{2}|[^A-Za-z0-9])+", "_", text).strip("_")
