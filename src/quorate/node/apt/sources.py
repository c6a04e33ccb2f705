"""Reads APT's repository files, in the one-line format (``.list``) and in deb822 (``.sources``)."""

from __future__ import annotations

import codecs
import hashlib
import re
from collections.abc import Iterator
from dataclasses import field
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.settings import Settings
from quorate.node.apt.parsers import Stanza, parse_stanzas

MAIN_FILE: Final = "/etc/apt/sources.list"
DIRECTORY: Final = "/etc/apt/sources.list.d"
MAX_BYTES: Final = 1 << 20
"""Size limit per file; one with an embedded signing key has a few kB."""

_FILE_NAME: Final = re.compile(r"[\w:-][\w.:-]*\.(list|sources)", re.ASCII)
"""APT ignores files with other names."""
_TYPES: Final = ("deb", "deb-src")
_ENTRY: Final = re.compile(r"(deb|deb-src)\s+(?:\[([^\]]*)\]\s*)?(cdrom:\[[^\]]*\]\S*|[\w+.-]+:\S+)\s+(\S.*)")
_OWN_FIELDS: Final = ("types", "uris", "suites", "components", "enabled")
_DISABLED: Final = ("no", "false", "without", "off", "disable", "0")
_CREDENTIALS: Final = re.compile(r"(?<=://)[^/\s]*@")


@dataclass(frozen=True, slots=True, kw_only=True)
class Repository:
    """One line of a ``.list`` file, or one stanza of a ``.sources`` file."""

    types: list[str]
    uris: list[str]
    suites: list[str]
    components: list[str]
    options: dict[str, list[str]]
    comment: str
    enabled: bool


@dataclass(slots=True)
class SourceFile:
    """``error``: why the file cannot be used; it has no repositories then."""

    path: str
    digest: bytes = b""
    repositories: list[Repository] = field(default_factory=list)
    error: str | None = None

    @property
    def format(self) -> str:
        """``list`` or ``sources``."""
        return self.path.rpartition(".")[2]


def read_sources(settings: Settings, *, masked: bool = True) -> list[SourceFile]:
    """Return the files in the order in which APT reads them. ``masked``: hide credentials in URLs."""
    names = sorted(path.name for path in settings.at(DIRECTORY).glob("*") if _FILE_NAME.fullmatch(path.name))
    paths = (MAIN_FILE, *(f"{DIRECTORY}/{name}" for name in names))
    return [_read(settings, path, masked) for path in paths if settings.at(path).is_file()]


def without_credentials(text: str) -> str:
    """Remove user and password from every URL in the text."""
    return _CREDENTIALS.sub("", text)


def parse_list(text: str) -> Iterator[Repository]:
    """Parse the one-line format. A comment that is a valid entry is a disabled one. Raises ValueError."""
    for number, line in enumerate(text.split("\n"), 1):
        enabled = not line.lstrip().startswith("#")
        entry, _, comment = line.lstrip("# \t").partition("#")
        match = _ENTRY.fullmatch(entry.strip())
        if match is None:
            if enabled and entry.strip():
                raise ValueError(f"line {number}: expected 'deb [OPTIONS] URI SUITE COMPONENT...'")
            continue
        suite, *components = match[4].split()
        if problem := _suite_problem([suite], components):
            if enabled:
                raise ValueError(f"line {number}: {problem}")
            continue
        options = (option.partition("=") for option in (match[2] or "").split())
        yield Repository(
            types=[match[1]],
            uris=[match[3]],
            suites=[suite],
            components=components,
            options={key: values.split(",") for key, _, values in options},
            comment=comment.strip(),
            enabled=enabled,
        )


def parse_sources(text: str) -> Iterator[Repository]:
    """Parse the deb822 format. Raises ValueError."""
    for stanza in parse_stanzas(text):
        repository = Repository(
            types=stanza.get("Types").split(),
            uris=stanza.get("URIs").split(),
            suites=stanza.get("Suites").split(),
            components=stanza.get("Components").split(),
            options=_options(stanza),
            comment="\n".join(stanza.comments),
            enabled=stanza.get("Enabled").lower() not in _DISABLED,
        )
        if repository.enabled and (problem := _problem(repository)):
            raise ValueError(f"line {stanza.line}: {problem}")
        yield repository


def _read(settings: Settings, path: str, masked: bool) -> SourceFile:
    file = SourceFile(path)
    try:
        with settings.at(path).open("rb") as stream:
            content = stream.read(MAX_BYTES + 1)
        file.digest = hashlib.sha256(content).digest()
        parse = parse_list if file.format == "list" else parse_sources
        text = _decode(content)
        file.repositories = list(parse(_CREDENTIALS.sub("***@", text) if masked else text))
    except OSError as err:
        file.error = f"unable to read it: {err.strerror}"
    except ValueError as err:
        file.error = str(err)
    return file


def _decode(content: bytes) -> str:
    if len(content) > MAX_BYTES:
        raise ValueError(f"it is larger than {MAX_BYTES >> 20} MiB")
    if content.startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) or b"\0" in content:
        raise ValueError("APT cannot read UTF-16, NUL bytes or a byte order mark: save it as plain UTF-8")
    if re.search(rb"\r[^\r\n]", content):
        raise ValueError("APT cannot read lines that end in a carriage return alone: save it with LF")
    return content.decode("utf-8", "replace")


def _options(stanza: Stanza) -> dict[str, list[str]]:
    """Return the stanza's options. An embedded signing key is kept as one value."""
    return {
        name: [value.strip()] if "-----BEGIN" in value else value.split()
        for name, value in stanza.fields.items()
        if name.lower() not in _OWN_FIELDS
    }


def _problem(repository: Repository) -> str | None:
    if not (repository.types and repository.uris and repository.suites):
        return "a stanza needs the fields Types, URIs and Suites"
    if not set(repository.types) <= set(_TYPES):
        return "Types must be deb or deb-src"
    return _suite_problem(repository.suites, repository.components)


def _suite_problem(suites: list[str], components: list[str]) -> str | None:
    if any(suite.endswith("/") == bool(components) for suite in suites):
        return "a suite needs components, unless it is a path that ends in '/', which must have none"
    return None
