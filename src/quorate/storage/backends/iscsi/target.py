"""The sessions and LUNs of one iSCSI target. State is read from sysfs, which works without the server."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from quorate.storage.names import StorageError
from quorate.storage.tools import ToolError, require_tool, run_tool

BY_ID: Final = Path("/dev/disk/by-id")
DEFAULT_PORT: Final = 3260
CONNECT_SECONDS: Final = 2.0
"""Timeout for a portal to accept a connection; iscsiadm would wait for minutes."""
COMMAND_SECONDS: Final = 30.0
"""Twice open-iscsi's timeout for one login."""

_SESSIONS: Final = Path("/sys/class/iscsi_session")
_CONNECTIONS: Final = Path("/sys/class/iscsi_connection")
_DISKS: Final = "device/target*/*/block/sd*"
_TARGET: Final = re.compile(r"[^\s/-][^\s/]*")
_PORTAL: Final = re.compile(r"(?:\[([0-9A-Fa-f:.]+(?:%\w+)?)\]|(\w[\w.-]*))(?::([0-9]{1,5}))?", re.ASCII)
_SESSION_EXISTS, _NO_RECORDS = 15, 21
_SECTOR: Final = 512


class Portal(NamedTuple):
    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Lun:
    address: str
    """``CHANNEL.ID.LUN``."""
    links: tuple[str, ...]
    """Its names in /dev/disk/by-id, sorted."""
    device: str
    """The kernel's name of the disk, or of the multipath device above it."""
    size: int

    @property
    def name(self) -> str:
        return f"{self.address}.{self.links[-1]}"

    @property
    def path(self) -> Path:
        return BY_ID / self.links[-1]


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

    def connect(self, what: str) -> None:
        """Log in to each portal that has no session, and look for new LUNs. One working session suffices."""
        require_tool("iscsiadm", what)
        problems: list[str] = []
        connected = {_portal_of(session) for session in self._sessions()}
        known = self._known_portals(what)
        if not known or set(known) - connected:
            candidates = dict.fromkeys([self.portal, *known])
            reachable = {portal: _accepts_connections(portal, problems) for portal in candidates}
            self._discover([portal for portal in candidates if reachable[portal]], problems)
            known = self._known_portals(what)
            if not known and not problems:
                problems.append(
                    f"portal '{self.portal}' does not offer the target '{self.name}' to this node"
                )
            for portal in (portal for portal in known if portal not in connected):
                if reachable[portal] if portal in reachable else _accepts_connections(portal, problems):
                    self._log_in(portal, problems)
        sessions = self._working_sessions()
        if not sessions:
            raise StorageError(f"{what}: {'; '.join(problems) or f'target {self.name!r} does not respond'}")
        for session in sessions:
            _iscsiadm(["--mode", "session", "--sid", session.name.removeprefix("session"), "--rescan"], what)
        if len(self.luns()) < len({disk.parent.parent.name.partition(":")[2] for disk in self._disks()}):
            run_tool(["udevadm", "settle", f"--timeout={COMMAND_SECONDS:.0f}"], what, accept=(0, 1))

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
        """Return the disks for which udev has created a link."""
        links: dict[str, list[str]] = {}
        for link in sorted([*BY_ID.glob("scsi-*"), *BY_ID.glob("dm-uuid-mpath-*")]):
            links.setdefault(Path(os.path.realpath(link)).name, []).append(link.name)
        found = {}
        for disk in self._disks():
            with suppress(FileNotFoundError):  # removed meanwhile
                paths = (holder for holder in disk.glob("holders/dm-*") if _is_multipath(holder))
                device = next(paths, disk)
                if device.name in links:
                    found[device.name] = Lun(
                        address=".".join(disk.parent.parent.name.split(":")[1:]),
                        links=tuple(links[device.name]),
                        device=device.name,
                        size=int((device / "size").read_text()) * _SECTOR,
                    )
        return sorted(found.values(), key=lambda lun: [int(part) for part in lun.address.split(".")])

    def _disks(self) -> list[Path]:
        return [disk for session in self._sessions() for disk in session.glob(_DISKS)]

    def _sessions(self) -> list[Path]:
        return [
            session for session in _SESSIONS.glob("session*") if _read(session / "targetname") == self.name
        ]

    def _working_sessions(self) -> list[Path]:
        return [session for session in self._sessions() if _read(session / "state") == "LOGGED_IN"]

    def _known_portals(self, what: str) -> list[Portal]:
        """Return the portals of open-iscsi's records, whose lines are ``PORTAL,GROUP TARGET``."""
        lines = [line.split() for line in _iscsiadm(["--mode", "node"], what, _NO_RECORDS).splitlines()]
        portals = (parse_portal(words[0].partition(",")[0]) for words in lines if words[1:] == [self.name])
        return list(dict.fromkeys(portals))

    def _discover(self, portals: list[Portal], problems: list[str]) -> None:
        for portal in portals:
            # Only new records: existing ones can hold CHAP secrets, which the default would overwrite
            argv = ["--mode", "discoverydb", "--type", "sendtargets", "--portal", str(portal), "--discover"]
            try:
                _iscsiadm([*argv, "--op", "new"], f"discovery at '{portal}' failed", _NO_RECORDS)
            except ToolError as err:
                problems.append(str(err))
            else:
                return

    def _log_in(self, portal: Portal, problems: list[str]) -> None:
        record = ["--mode", "node", "--targetname", self.name, "--portal", str(portal)]
        no_retries = ["--op", "update", "--name", "node.session.initial_login_retry_max", "--value", "0"]
        what = f"login at '{portal}' failed"
        try:
            _iscsiadm([*record, *no_retries], what)
            _iscsiadm([*record, "--login"], what, _SESSION_EXISTS)
        except ToolError as err:
            problems.append(str(err))


def _iscsiadm(arguments: list[str], what: str, *harmless: int) -> str:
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


def _is_multipath(device: Path) -> bool:
    return _read(device / "dm/uuid").startswith("mpath-")


def _read(attribute: Path) -> str:
    """Return a sysfs attribute; an empty string while its session is being created or removed."""
    try:
        return attribute.read_text().strip()
    except OSError:
        return ""
