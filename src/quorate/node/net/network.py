"""The node's network configuration: the active file and the pending changes.

Changes are collected in ``interfaces.new``; `quorate.node.netchange` applies them.
"""

from __future__ import annotations

import difflib
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.settings import Settings
from quorate.config.lines import decode, encode
from quorate.node.files import HostFileError, digest_of, editable, read_file, replace_file
from quorate.node.net.ifacefile import parse
from quorate.node.net.interfaces import Interface, parse_interfaces

FILE: Final = "/etc/network/interfaces"
PENDING: Final = "/etc/network/interfaces.new"
BEFORE: Final = "/etc/network/interfaces.old"
ROLLBACK: Final = "/etc/network/interfaces.rollback"
"""The previous file, while a change is on trial. If it exists at boot, it is moved back."""
RELOADERS: Final = ("/usr/sbin/ifreload", "/sbin/ifreload")
MAX_SOURCED: Final = 64
"""Maximum number of included files that are read; each also has a size limit."""
_UP: Final = 0x1
"""IFF_UP."""


@dataclass(frozen=True, slots=True)
class Network:
    """``content`` is the configuration including pending changes; ``present`` is the active one."""

    content: bytes
    present: bytes
    is_pending: bool

    @property
    def text(self) -> str:
        """The content decoded for editing; undecodable bytes are preserved."""
        return editable(self.content)

    @property
    def digest(self) -> str:
        return digest_of(self.content)

    @property
    def interfaces(self) -> list[Interface]:
        """The interfaces, parsed for display."""
        return parse_interfaces(decode(self.content))

    @property
    def difference(self) -> str:
        """The pending changes as a unified diff; empty if there are none."""
        if not self.is_pending:
            return ""
        before, after = (
            decode(content).splitlines(keepends=True) for content in (self.present, self.content)
        )
        lines = difflib.unified_diff(before, after, FILE, PENDING)
        return "".join(line if line.endswith("\n") else f"{line}\n" for line in lines)


def read_network(settings: Settings) -> Network:
    """Read the active and the pending configuration. Raises HostFileError."""
    present, pending = read_file(settings.at(FILE)), read_file(settings.at(PENDING))
    return Network(pending or present, present, bool(pending))


def write_changes(settings: Settings, network: Network, text: str) -> None:
    """Save ``text`` as the pending configuration, or discard that if ``text`` equals the active one.

    ``text`` derives from ``network``; the caller must have held the lock since reading it. Raises
    HostFileError.
    """
    require_no_trial(settings)
    content = encode(text)
    if content == network.present:
        revert(settings)
    elif content != network.content:
        replace_file(settings.at(PENDING), content, like=settings.at(FILE))


def revert(settings: Settings) -> None:
    """Discard the pending changes. Raises HostFileError."""
    path = settings.at(PENDING)
    try:
        path.unlink(missing_ok=True)
    except OSError as err:
        raise HostFileError(f"unable to remove '{path}' - {err.strerror}") from err


def reloader(settings: Settings) -> Path:
    """Return the path of ifupdown2's ``ifreload``. Raises HostFileError."""
    for name in RELOADERS:
        if settings.at(name).exists():
            return settings.at(name)
    raise HostFileError("ifupdown2, which provides 'ifreload', is not on this node")


def require_no_trial(settings: Settings) -> None:
    """Raise HostFileError while the pending changes are in force on trial."""
    if settings.at(ROLLBACK).exists():
        raise HostFileError(
            "network changes are being applied: wait until they are kept or rolled back, or keep them now"
            " with 'pvenode network confirm'"
        )


def sourced_interfaces(settings: Settings, text: str) -> Iterator[tuple[str, Interface]]:
    """Yield path and interface for each interface defined in an included file.

    Unreadable files are skipped: the programs that bring up the network report them.
    """
    for path in islice(_sourced(settings, text), MAX_SOURCED):
        try:
            content = read_file(path)
        except HostFileError:
            continue
        for interface in parse_interfaces(decode(content)):
            yield f"/{path.relative_to(settings.root)}", interface


def existing_interfaces(settings: Settings) -> dict[str, bool]:
    """Return the names of the kernel's interfaces and whether each is up."""
    try:
        names = sorted(path.name for path in settings.at("/sys/class/net").iterdir())
    except FileNotFoundError:
        return {}
    return {name: _is_up(settings.at(f"/sys/class/net/{name}/flags")) for name in names}


def _is_up(flags: Path) -> bool:
    try:
        return bool(int(flags.read_text(encoding="ascii"), 16) & _UP)
    except (OSError, ValueError):
        return False


def _sourced(settings: Settings, text: str) -> Iterator[Path]:
    for stanza in parse(text):
        words = stanza.words
        if stanza.keyword not in ("source", "source-directory") or len(words) != 2:
            continue
        pattern = words[1] if words[1].startswith("/") else f"/etc/network/{words[1]}"
        if stanza.keyword == "source-directory":
            pattern = f"{pattern.rstrip('/')}/*"
        pattern = pattern.strip("/")
        # Skip recursive globs: they would scan whole trees, and no real configuration uses them.
        if pattern and "**" not in pattern:
            yield from (path for path in sorted(settings.root.glob(pattern)) if path.is_file())
