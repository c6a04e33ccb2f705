"""The sessions and LUNs of one iSCSI target. State is read from sysfs, which works without the server."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.waiting import wait_until
from quorate.storage.backends.iscsi import multipath, recovery, users
from quorate.storage.names import StorageError
from quorate.storage.stall import POLL_INTERVAL
from quorate.storage.tools import ToolError, require_tool, run_tool

BY_ID: Final = Path("/dev/disk/by-id")
DEFAULT_PORT: Final = 3260
CONNECT_SECONDS: Final = 2.0
"""Timeout for a portal to accept a connection; iscsiadm would wait for minutes."""
COMMAND_SECONDS: Final = 30.0
"""Twice open-iscsi's timeout for one login."""
MULTIPATH_SECONDS: Final = 10.0
"""How long multipathd may take to create the device of a LUN that has just appeared."""

_SESSIONS: Final = Path("/sys/class/iscsi_session")
_CONNECTIONS: Final = Path("/sys/class/iscsi_connection")
_UNITS: Final = "device/target*/*"
_DISKS: Final = "device/target*/*/block/sd*"
_TARGET: Final = re.compile(r"[^\s/-][^\s/]*")
_PORTAL: Final = re.compile(r"(?:\[([0-9A-Fa-f:.]+(?:%\w+)?)\]|(\w[\w.-]*))(?::([0-9]{1,5}))?", re.ASCII)
_SESSION_EXISTS, _NO_RECORDS = 15, 21
_SECTOR: Final = 512
_WWID_FORMS: Final = ("scsi-36", "scsi-35", "scsi-32", "scsi-2", "scsi-8", "scsi-3", "scsi-1", "scsi-0", "")
"""sg3-utils links a disk under each of its identifiers; the first of these is its WWID."""


class Portal(NamedTuple):
    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Session(NamedTuple):
    id: str
    portal: Portal
    is_working: bool
    disks: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Lun:
    address: str
    """``CHANNEL.ID.LUN``."""
    links: tuple[str, ...]
    """Its names in /dev/disk/by-id, sorted. Some may lead to a single path."""
    device: str
    """The kernel's name of the disk, or of the multipath device above it."""
    size: int
    disks: tuple[str, ...] = ()
    """The kernel's names of its paths."""
    is_read_only: bool = False

    @property
    def is_multipath(self) -> bool:
        return self.device.startswith("dm-")

    @property
    def link(self) -> str:
        """The name with its WWID, which it has with and without multipath-tools."""
        forms = (multipath.LINK_PREFIX, *_WWID_FORMS)
        best = next(link for form in forms for link in self.links if link.startswith(form))
        plain = best.replace(multipath.LINK_PREFIX, "scsi-", 1)
        return plain if plain in self.links else best

    @property
    def wwid(self) -> str:
        return self.link.removeprefix("scsi-").removeprefix(multipath.LINK_PREFIX)

    @property
    def name(self) -> str:
        return f"{self.address}.{self.link}"

    @property
    def path(self) -> Path:
        return BY_ID / (multipath.LINK_PREFIX + self.wwid if self.is_multipath else self.link)


def parse_portal(text: str) -> Portal:
    """Parse ``HOST[:PORT]``; an IPv6 address needs brackets only before a port. Raises StorageError."""
    match = _PORTAL.fullmatch(f"[{text}]" if text.count(":") > 1 and "[" not in text else text)
    if match is None or not 0 < int(match[3] or DEFAULT_PORT) < 1 << 16:
        raise StorageError(f"invalid iSCSI portal '{text}': expected HOST or HOST:PORT")
    return Portal(match[1] or match[2], int(match[3] or DEFAULT_PORT))


class Target:
    def __init__(self, name: str, portal: str) -> None:
        if _TARGET.fullmatch(name) is None:
            raise StorageError(
                f"invalid iSCSI target '{name}': expected a name like 'iqn.2003-01.com.example:a'"
            )
        self.name = name
        self.portal = parse_portal(portal)

    def is_logged_in(self) -> bool:
        return bool(self._working_sessions())

    def sessions(self) -> list[Session]:
        return [
            Session(
                session.name.removeprefix("session"),
                _portal_of(session),
                _read(session / "state") == "LOGGED_IN",
                tuple(disk.name for disk in session.glob(_DISKS)),
            )
            for session in self._sessions()
        ]

    def connect(self, what: str, *, discover: bool = False) -> None:
        """Log in as far as `may_use_all_portals` allows, and look for new LUNs. One working session suffices.

        ``discover``: ask the server for new portals, even if no login is due.
        """
        require_tool("iscsiadm", what)
        problems: list[str] = []
        is_reachable = cache(lambda portal: _accepts_connections(portal, problems))
        known = self.known_portals(what)
        self._scan(what)
        if discover or not self.is_logged_in():
            self._discover(filter(is_reachable, dict.fromkeys([self.portal, *known])), problems)
            known = self.known_portals(what)
            if not known and not problems:
                problems.append(self._not_offered())
        connected = {session.portal for session in self.sessions()}
        for portal in sorted(set(known) - connected, key=lambda portal: (portal != self.portal, portal)):
            may_add = self.may_use_all_portals()
            if (may_add or not self.is_logged_in()) and is_reachable(portal):
                if not may_add and not any(lun.is_multipath for lun in self.luns()):
                    self._log_out(f"{what}: its only path is down, and cannot be switched to '{portal}'")
                self._log_in(portal, problems)
                self._scan(what, after_login=True)
        if not self.is_logged_in():
            raise StorageError(f"{what}: {'; '.join(problems) or f'target {self.name!r} does not respond'}")

    def may_use_all_portals(self) -> bool:
        """A further path is useless without multipath, and LVM ignores a disk that it sees twice."""
        if not self._disks():
            return not self._sessions()
        luns = self.luns()
        single = (disk for lun in luns if not lun.is_multipath for disk in lun.disks)
        physical = {Path(os.path.realpath(link)).name for link in BY_ID.glob("lvm-pv-uuid-*")}
        return any(lun.is_multipath for lun in luns) and not any(
            physical & users.with_partitions(disk) for disk in single
        )

    def leave_former_server(self, what: str) -> None:
        """Drop the sessions and records of a former portal, unless the new one leads to the same server."""
        problems: list[str] = []
        if not _accepts_connections(self.portal, problems):
            raise StorageError(f"{what}: {problems[0]}")
        offered = self._portals([*_discovery(self.portal), "--op", "nonpersistent"], what)
        if not offered:
            raise StorageError(f"{what}: {self._not_offered()}")
        if any(session.is_working and session.portal in offered for session in self.sessions()):
            return
        self._log_out(what)
        for portal in set(self.known_portals(what)) - set(offered):
            _iscsiadm([*self._record(portal), "--op", "delete"], what, _NO_RECORDS)

    def known_portals(self, what: str) -> list[Portal]:
        """Return the portals of open-iscsi's records."""
        return self._portals(["--mode", "node"], what)

    def rescan_disks(self, names: Collection[str], what: str) -> None:
        """Make the kernel read the identity of these disks again, on the paths that work."""
        files = [
            str(disk / "device/rescan")
            for session in self._working_sessions()
            for disk in session.glob(_DISKS)
            if disk.name in names
        ]
        run_tool(["tee", *files], what, timeout=COMMAND_SECONDS, stdin="1")  # the write can block

    def luns(self) -> list[Lun]:
        """Return the LUNs for which udev has created a link."""
        links: dict[str, list[str]] = {}
        for link in sorted([*BY_ID.glob("scsi-*"), *BY_ID.glob("dm-uuid-mpath-*")]):
            links.setdefault(Path(os.path.realpath(link)).name, []).append(link.name)
        paths: dict[tuple[str, str], list[Path]] = {}
        for disk in sorted(self._disks()):
            address = ".".join(disk.parent.parent.name.split(":")[1:])
            paths.setdefault((address, _read(disk / "device/wwid")), []).append(disk)
        found: dict[str, Lun] = {}
        for (address, _), disks in paths.items():
            devices = [*filter(None, map(multipath.device_above, disks)), *disks]
            device = next((each for each in devices if each.name in links), None)
            if device is None or not (sectors := _read(device / "size")):  # just added, or removed
                continue
            names = {disk.name for disk in (*disks, *device.glob("slaves/*"))}
            found[device.name] = Lun(
                address=address,
                links=tuple(sorted(link for name in {device.name, *names} for link in links.get(name, ()))),
                device=device.name,
                size=int(sectors) * _SECTOR,
                disks=tuple(sorted(names)),
                is_read_only=_read(device / "ro") == "1" or self._are_read_only(disks),
            )
        return sorted(found.values(), key=lambda lun: [int(part) for part in lun.address.split(".")])

    def _are_read_only(self, disks: Collection[Path]) -> bool:
        """The flag of a path that is down may be outdated."""
        working = self._working_sessions()
        return any(_read(disk / "ro") == "1" and any(map(disk.is_relative_to, working)) for disk in disks)

    def _scan(self, what: str, *, after_login: bool = False) -> None:
        """Look for new LUNs, and wait until they have their links and multipath devices."""
        before, known = set(self._disks()), self._units()
        for session in self._working_sessions():
            try:
                _iscsiadm(
                    ["--mode", "session", "--sid", session.name.removeprefix("session"), "--rescan"], what
                )
            except StorageError:
                if session in self._working_sessions():  # otherwise this path has just failed
                    raise
        # The kernel creates a unit's disk only after the scan has returned
        new = self._units() - (set() if after_login else known)
        wait_until(lambda: all(any(unit.glob("block/*")) for unit in new), MULTIPATH_SECONDS, POLL_INTERVAL)
        disks = set(self._disks())
        has_new = bool(disks if after_login else disks - before)
        if has_new or len(disks) > sum(len(lun.disks) for lun in self.luns()):
            run_tool(["udevadm", "settle", f"--timeout={COMMAND_SECONDS:.0f}"], what, accept=(0, 1))
        if has_new:
            names = {disk.name for unit in new for disk in unit.glob("block/*")}
            wait_until(lambda: self._are_complete(names), MULTIPATH_SECONDS, POLL_INTERVAL)

    def _units(self) -> set[Path]:
        """Return the logical units that are disks, also those that have no block device yet."""
        units = (unit for session in self._working_sessions() for unit in session.glob(_UNITS))
        return {unit for unit in units if _read(unit / "type") == "0"}

    def _are_complete(self, new_disks: set[str]) -> bool:
        """A disk's event can reach udev after ``udevadm settle`` has returned."""
        luns = self.luns()
        if new_disks - {disk for lun in luns for disk in lun.disks}:
            return False
        return all(lun.is_multipath or not multipath.is_registered(lun.wwid) for lun in luns)

    def _log_out(self, what: str) -> None:
        """End all sessions; refuse while this node uses a LUN."""
        disks = self._disks()
        tops = {(multipath.device_above(disk) or disk).name for disk in disks}
        devices = {part for top in tops for part in users.with_partitions(top)} | {
            disk.name for disk in disks
        }
        if used := users.open_devices(devices) or set(filter(users.is_held, tops)):
            raise StorageError(
                f"{what}: /dev/{min(used)} is in use: stop this node's guests on it, and deactivate what"
                f" 'lsblk /dev/{min(used)}' still shows"
            )
        for device in sorted(top for top in tops if top.startswith("dm-")):
            run_tool(["multipath", "-R", "3", "-f", f"/dev/{device}"], what)  # udev may have it open
        for session in self.sessions():
            _iscsiadm(["--mode", "session", "--sid", session.id, "--logout"], what, _NO_RECORDS)

    def _not_offered(self) -> str:
        return f"portal '{self.portal}' does not offer the target '{self.name}' to this node"

    def _record(self, portal: Portal) -> list[str]:
        return ["--mode", "node", "--targetname", self.name, "--portal", str(portal)]

    def _disks(self) -> list[Path]:
        return [disk for session in self._sessions() for disk in session.glob(_DISKS)]

    def _sessions(self) -> list[Path]:
        return [
            session for session in _SESSIONS.glob("session*") if _read(session / "targetname") == self.name
        ]

    def _working_sessions(self) -> list[Path]:
        return [session for session in self._sessions() if _read(session / "state") == "LOGGED_IN"]

    def _portals(self, arguments: list[str], what: str) -> list[Portal]:
        """Return this target's portals from an iscsiadm that prints lines of ``PORTAL,GROUP TARGET``."""
        lines = [line.split() for line in _iscsiadm(arguments, what, _NO_RECORDS).splitlines()]
        portals = (parse_portal(words[0].partition(",")[0]) for words in lines if words[1:] == [self.name])
        return list(dict.fromkeys(portals))

    def _discover(self, portals: Iterable[Portal], problems: list[str]) -> None:
        for portal in portals:
            # Only new records: existing ones can hold CHAP secrets, which the default would overwrite
            try:
                _iscsiadm(
                    [*_discovery(portal), "--op", "new"], f"discovery at '{portal}' failed", _NO_RECORDS
                )
            except ToolError as err:
                problems.append(str(err))
            else:
                return

    def _log_in(self, portal: Portal, problems: list[str]) -> None:
        record = self._record(portal)
        no_retries = ["--op", "update", "--name", "node.session.initial_login_retry_max", "--value", "0"]
        what = f"login at '{portal}' failed"
        try:
            _iscsiadm([*record, *no_retries], what)
            _iscsiadm([*record, "--login"], what, _SESSION_EXISTS)
        except ToolError as err:
            problems.append(str(err))


def _discovery(portal: Portal) -> list[str]:
    return ["--mode", "discoverydb", "--type", "sendtargets", "--portal", str(portal), "--discover"]


def _iscsiadm(arguments: list[str], what: str, *harmless: int) -> str:
    recovery.remove_stale_lock()
    return run_tool(["iscsiadm", *arguments], what, timeout=COMMAND_SECONDS, accept=(0, *harmless)).stdout


def _accepts_connections(portal: Portal, problems: list[str]) -> bool:
    try:
        socket.create_connection(portal, CONNECT_SECONDS).close()
    except (OSError, UnicodeError) as err:
        problems.append(f"unable to connect to portal '{portal}': {getattr(err, 'strerror', None) or err}")
        return False
    return True


def _portal_of(session: Path) -> Portal:
    connection = _CONNECTIONS / f"connection{session.name.removeprefix('session')}:0"
    port = _read(connection / "persistent_port")
    return Portal(_read(connection / "persistent_address"), int(port) if port.isdigit() else 0)


def _read(attribute: Path) -> str:
    """Return a sysfs attribute; an empty string while its session is being created or removed."""
    try:
        return attribute.read_text(errors="replace").strip()
    except OSError:
        return ""
