"""Parses Debian's control format and the output of apt-get and apt-cache. Pure."""

from __future__ import annotations

import re
from dataclasses import field
from typing import Final, NamedTuple

from quorate.base.dataclass import dataclass

PLAIN_OUTPUT: Final = ("-oquiet=1", "-oAPT::Get::Show-Versions=0")
"""Options of apt-get for `parse_kept_back`: the node's apt.conf could hide that list or change its format."""
_FIELD: Final = re.compile(r"([!-9;-~]+)\s*:(.*)")
_INSTALL: Final = re.compile(r"^Inst (\S+) (?:\[(\S+)\] )?\((\S+) ", re.MULTILINE)
_REMOVE: Final = re.compile(r"^(?:Remv|Purg) ([^\s:]+)", re.MULTILINE)
_RELATION: Final = re.compile(r"([^\s,:(]+)(?::[^\s,(]+)?\s*(?:\(\s*([<=>]+)\s*([^\s)]+)\s*\))?")
_CONFIGURE: Final = re.compile(r"^Conf (\S+) ", re.MULTILINE)
_SECURITY: Final = re.compile(r"^Inst (\S+) [^(\n]*\([^)\n]*(?i:-security)", re.MULTILINE)
_KEPT_BACK: Final = re.compile(r"^The following packages have been kept back:((?:\n .*)+)", re.MULTILINE)
_KEPT_FILE: Final = re.compile(r"^Configuration file '(.+?)'\r?$", re.MULTILINE)
_ERROR: Final = re.compile(
    r"^(?:E: |W: .*(?:GPG error|signature verification)|dpkg(?:-deb)?: (?:error|unrecoverable))"
    r".*(?:\n .*)?",
    re.MULTILINE,
)
_INDEX: Final = re.compile(r"^ *-?\d+ (.+)\n +release (?:.*,)?o=([^,\n]*)", re.MULTILINE)


class Upgrade(NamedTuple):
    """``package`` has a suffix such as ``:i386`` for a foreign architecture; ``old`` is None if it is new."""

    package: str
    old: str | None
    new: str


@dataclass
class Stanza:
    """One paragraph of a control file. ``line`` is the number of its first field."""

    line: int = 0
    fields: dict[str, str] = field(default_factory=dict)
    comments: list[str] = field(default_factory=list)

    def get(self, name: str) -> str:
        """Return a field, whose name is not case-sensitive; empty if it is missing."""
        return next((value for key, value in self.fields.items() if key.lower() == name.lower()), "")


def parse_stanzas(text: str) -> list[Stanza]:
    """Parse the control format (deb822); continuation lines are joined by newlines. Raises ValueError."""
    stanzas, name = [Stanza()], None
    for number, line in enumerate(text.split("\n"), 1):
        stanza = stanzas[-1]
        if not line.strip():
            stanzas.append(Stanza())
            name = None
        elif line.startswith("#"):
            stanza.comments.append(line[1:].strip())
        elif line[0] in " \t" and name is not None:
            stanza.fields[name] += "\n" + line[1:].rstrip()
        elif match := _FIELD.fullmatch(line):
            name = match[1]
            stanza.fields[name] = match[2].strip()
            stanza.line = stanza.line or number
        else:
            raise ValueError(f"line {number}: expected 'Field: value'")
    return [stanza for stanza in stanzas if stanza.fields]


def parse_simulation(text: str) -> list[Upgrade]:
    """Return what ``apt-get --simulate`` would install, sorted by name."""
    upgrades = {name: Upgrade(name, old or None, new) for name, old, new in _INSTALL.findall(text)}
    return [upgrades[name] for name in sorted(upgrades)]


def parse_removals(text: str) -> list[str]:
    """Return the packages that ``apt-get --simulate`` would remove."""
    return sorted(set(_REMOVE.findall(text)))


def parse_relations(text: str) -> list[tuple[str, str, str]]:
    """Return the name of each entry in a field such as ``Replaces``, and its operator and version, if any."""
    return _RELATION.findall(text)


def parse_unconfigured(text: str) -> list[str]:
    """Return the packages that it would only configure: an earlier installation has left them unfinished."""
    return sorted(set(_CONFIGURE.findall(text)) - {upgrade.package for upgrade in parse_simulation(text)})


def parse_security_updates(text: str) -> list[str]:
    """Return the packages that it would take from a suite for security updates."""
    return sorted(set(_SECURITY.findall(text)))


def parse_kept_back(text: str) -> list[str]:
    """Return the packages whose update it would leave out: they are on hold, or lack a dependency."""
    return sorted(" ".join(_KEPT_BACK.findall(text)).split())


def parse_security_candidates(policy: str) -> list[str]:
    """Return the packages for which ``apt-cache policy`` lists a newer version in a security suite."""
    return [
        name
        for name, table in re.findall(r"^(\S+):((?:\n .*)+)", policy, re.MULTILINE)
        # Newest first, and the installed version has the stars
        if re.search(r"-security\b.* Packages$", table.partition("\n *** ")[0], re.MULTILINE)
    ]


def parse_kept_files(log: str) -> list[str]:
    """Return the changed configuration files for which dpkg had a new version."""
    return sorted(set(_KEPT_FILE.findall(log)))


def parse_errors(log: str) -> list[str]:
    """Return the error messages of APT and dpkg, each on one line. A bad key's is only a warning."""
    return list(dict.fromkeys(" ".join(message.split()) for message in _ERROR.findall(log)))


def parse_origins(indexes: str, packages: str) -> dict[tuple[str, str], str]:
    """Return the origin of each (package, version), from ``apt-cache policy`` without and with names."""
    origin_of_index = dict(_INDEX.findall(indexes))
    origins: dict[tuple[str, str], str] = {}
    package = version = ""
    for line in packages.splitlines():
        if match := re.fullmatch(r"(\S+):", line):
            package = match[1]
        elif match := re.fullmatch(r" (?:\*\*\*|   ) (\S+) -?\d+.*", line):
            version = match[1]
        elif (match := re.fullmatch(r" +-?\d+ (.+)", line)) and match[1] in origin_of_index:
            origins.setdefault((package, version), origin_of_index[match[1]])
    return origins
