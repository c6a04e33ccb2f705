"""corosync.conf as data: parse (pvecm 2.1), and write with the lines of the text that was parsed (pvecm 2.2).

What a sensible file contains is judged in conf_verify, how it is changed in conf_edit. No I/O.
"""

from __future__ import annotations

import codecs
import hashlib
import re
from collections.abc import Mapping
from dataclasses import field
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.corosync.conf_data import Section, Value, change, data_of
from quorate.corosync.conf_lines import ConfError, read_blocks
from quorate.schema.formats import plain_ip

__all__ = ["ConfError", "CorosyncConf", "Section", "Value", "node_links", "parse", "text_of", "to_text"]

VERSION: Final = re.compile(rb"^([ \t]*config_version[ \t]*:[ \t]*)([0-9]{1,20})[0-9]*", re.MULTILINE)
"""Also of a file that has faults elsewhere."""
_MAX_VERSION: Final = (1 << 64) - 1
_ADDRESS_KEY: Final = re.compile(r"(?:ring|link)([0-9]+)_addr")


@dataclass(slots=True)
class CorosyncConf:
    """A parsed file. ``main`` is empty for an empty or missing file; all values are strings.

    ``nodelist.node`` is a map by node name, ``totem.interface`` a map by link number (as text).
    """

    main: Section = field(default_factory=dict)
    digest: str = ""
    text: str = field(default="", repr=False)
    """What it was parsed from, one character for each byte. Writing keeps all lines that say the same."""

    @property
    def totem(self) -> Section:
        return _section(self.main, "totem")

    @property
    def nodes(self) -> dict[str, Section]:
        """Node sections by name, in ascending order of the names."""
        return dict(sorted(_sections(_section(self.main, "nodelist"), "node").items()))

    @property
    def interfaces(self) -> dict[str, Section]:
        return _sections(self.totem, "interface")

    @property
    def quorum(self) -> Section:
        return _section(self.main, "quorum")

    @property
    def cluster_name(self) -> str | None:
        return text_of(self.totem, "cluster_name")

    @property
    def config_version(self) -> int | None:
        """The version, or None if there is none or it is no number."""
        text = text_of(self.totem, "config_version")
        return int(text) if text is not None and re.fullmatch(r"[0-9]{1,18}", text) else None


def parse(raw: bytes) -> CorosyncConf:
    """Parse the content of a file; raises ConfError. Bytes are taken as Latin-1, so none is lost."""
    if raw.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise ConfError("it is stored as UTF-16, save it as UTF-8")
    text = raw.decode("latin-1")
    blocks = read_blocks(text)
    main = data_of([blocks]) if any(True for _ in (*blocks.options(), *blocks.sections())) else {}
    return CorosyncConf(main, hashlib.sha1(raw, usedforsecurity=False).hexdigest(), text)


def to_text(conf: CorosyncConf) -> bytes:
    """The text, canonical where it is new; raises ConfError for what the format cannot express."""
    blocks = read_blocks(conf.text)
    change([blocks], conf.main)
    text = "\n".join(blocks.lines())
    if blocks.parts and (conf.text.endswith("\n") or not conf.text):
        text += "\n"
    try:
        return text.encode("latin-1")
    except UnicodeEncodeError as e:
        raise ConfError(f"'{text[e.start : e.end]}' cannot be written to corosync.conf: not Latin-1") from e


def config_version(raw: bytes) -> int:
    """The version of a file that may have faults elsewhere; 0 without one."""
    found = VERSION.findall(raw)
    return min(int(found[-1][1]), _MAX_VERSION) if found else 0


def node_links(node: Mapping[str, Value]) -> dict[int, str]:
    """Link number -> address in its usual form, from ``ringX_addr`` and ``linkX_addr``, ascending."""
    links = {}
    for key, value in node.items():
        match = _ADDRESS_KEY.fullmatch(key)
        if match and isinstance(value, str):
            links[int(match[1])] = plain_ip(value)
    return dict(sorted(links.items()))


def text_of(section: Mapping[str, Value], key: str) -> str | None:
    """A value of a section; None if it is missing or a section itself."""
    value = section.get(key)
    return value if isinstance(value, str) else None


def _section(section: Section, name: str) -> Section:
    value = section.get(name)
    return value if isinstance(value, dict) else {}


def _sections(section: Section, name: str) -> dict[str, Section]:
    return {key: value for key, value in _section(section, name).items() if isinstance(value, dict)}
