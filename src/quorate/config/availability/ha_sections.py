"""Reads and edits the HA section files, and attributes every broken line to the entry that it affects.

Other section files skip what they cannot read. Here that would turn ``state stoped`` into the default
``started``, or a strict rule into a preference, so an entry keeps its errors and the caller sets it aside.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import field
from functools import cached_property
from typing import Final
from urllib.parse import unquote

from quorate.base.dataclass import dataclass
from quorate.config.editing_mistakes import intended_key
from quorate.config.lines import Grammar, Line, is_comment
from quorate.config.sections import Section, SectionFile, SectionType, Warnings, section_grammar
from quorate.schema import Boolean, Parameter, String
from quorate.schema.formats import split_list

MAX_QUOTE: Final = 60
"""Characters of a broken line that a message repeats."""

_NAME_RULE: Final = "a letter followed by one or more letters, digits, '-' or '_'"
_CLEAN_HEADER: Final = re.compile(r"\s*(\S+?):\s*(\S+)(?:\s+#.*)?\s*", re.DOTALL)
_FIRST_WORD: Final = re.compile(r"\s*([\w-]*)")
_RESTRICTING: Final = ("state", "group", "strict", "restricted")
"""Without one of these, a guest would start although it should not, or where it should not."""
_LIST_ITEM: Final = re.compile(r",|(?:vm|ct):[0-9]")
_ENCODED: Final = re.compile(r"[^\x20-\x24\x26-\x39\x3b-\x7e]+")


@dataclass(frozen=True, eq=False)
class Format:
    """The declaration of one HA file."""

    file: str
    types: Mapping[str, SectionType]
    name_pattern: str
    damaged_header: Callable[[str], tuple[str, str] | None]
    """Returns the type and name that a mistyped header probably means."""
    typed_ids: bool = False
    """Entries are identified by ``TYPE:NAME`` instead of their name."""
    encoded_comments: bool = False

    @cached_property
    def keys(self) -> frozenset[str]:
        return frozenset(key for declared in self.types.values() for key in declared.keys)

    @cached_property
    def grammar(self) -> Grammar:
        return section_grammar(self.keys - {"comment"})


@dataclass(frozen=True, slots=True)
class Fault:
    """What is wrong with a line. ``key`` is None unless setting or deleting that key fixes it."""

    line: int
    cause: str
    key: str | None = None


@dataclass(slots=True)
class Entry:
    """A resource, rule or group."""

    type: str
    name: str
    sections: list[Section] = field(default_factory=list)
    """More than one is an error."""
    strays: list[Line] = field(default_factory=list)
    """Lines in or after its sections that cannot be read."""
    values: dict[str, object] = field(default_factory=dict)
    """The valid keys, converted."""
    texts: dict[str, str] = field(default_factory=dict)
    """Unknown keys and invalid values, as written."""
    errors: list[Fault] = field(default_factory=list)
    notes: list[Fault] = field(default_factory=list)
    """Unknown keys; they do not make the entry unusable."""

    @property
    def damaged(self) -> bool:
        """Whether it is uncertain which lines belong to the entry."""
        return any(fault.key is None for fault in self.errors)

    def line_of(self, key: str) -> int:
        return next(line.number for line in self.lines() if line.key == key)

    def lines(self) -> list[Line]:
        return [line for section in self.sections for line in section.values.lines]


class HaFile(SectionFile):
    """An HA section file. ``entries`` describes the text as it was read: parse it again after an edit."""

    def __init__(self, declared: Format, text: str) -> None:
        self.format = declared
        super().__init__(text, declared.grammar)
        self.entries: dict[str, Entry] = {}
        self.strays: list[Line] = []
        """Unreadable lines that belong to no entry."""
        self.faults: list[Fault] = []
        """What is wrong outside of the entries."""
        self._read_gap(self._before, None)
        for section in self._sections:
            self._read_section(section)
        for entry in self.entries.values():
            self._check(entry)

    def log_lines(self) -> Warnings:
        """Return all faults in the form in which other section files log theirs."""
        warnings = [(fault.line, f"line {fault.line} {_outside(fault)}") for fault in self.faults]
        for entry in self.entries.values():
            warnings += [
                (fault.line, f"line {fault.line} (section '{entry.name}') - {fault.cause}")
                for fault in (*entry.errors, *entry.notes)
            ]
        return warnings

    def create(self, kind: str, name: str, values: Mapping[str, object]) -> None:
        """Append an entry. Raises ValueError for a value that could not be read back."""
        self._write(self._append(kind, name, {}), values, ())

    def update(self, entry: Entry, values: Mapping[str, object], delete: Collection[str] = ()) -> None:
        """Set and delete keys. Raises ValueError for a value that could not be read back.

        Also repairs the entry's structure: corrects the header, merges duplicate sections, and turns
        unreadable lines into comments.
        """
        first, *others = entry.sections
        for line in entry.strays:
            line.text, line.key = f"# {line.text}", None
        for section in others:
            first.values.lines += section.values.lines
            self.discard(section)
        if not self._is_clean(first):
            first.head = Line(f"{entry.type}: {entry.name}")
        self._write(first, values, delete)

    def delete(self, entry: Entry) -> None:
        """Remove an entry with all of its sections and unreadable lines."""
        strays = {id(line) for line in entry.strays}
        for section in entry.sections:
            section.after[:] = [line for line in section.after if id(line) not in strays]
            self.discard(section)

    def _interrupts(self, section: Section, raw: str) -> bool:
        word = _first_word(raw)
        if word in self.format.keys or is_comment(raw):
            return False
        if not raw[0].isspace():
            return self._header(raw) is not None
        return word in self.format.types and self._header(raw) is not None

    def _header(self, raw: str) -> tuple[str, str] | None:
        clean = _CLEAN_HEADER.fullmatch(raw)
        if clean and clean[1].lower() in self.format.types and self._is_name(clean[2]):
            return clean[1].lower(), clean[2]
        if _first_word(raw) in self.format.keys:
            return None
        return self.format.damaged_header(raw.strip()) or super()._header(raw)

    def _is_name(self, name: str) -> bool:
        return re.fullmatch(self.format.name_pattern, name) is not None

    def _is_clean(self, section: Section) -> bool:
        clean = _CLEAN_HEADER.fullmatch(section.head.text)
        return clean is not None and (clean[1].lower(), clean[2]) == (section.type, section.name)

    def _read_section(self, section: Section) -> None:
        head = section.head
        if section.type not in self.format.types or not self._is_name(section.name):
            what = "name" if section.type in self.format.types else "type"
            cause = f"invalid {what} in {quote(head.text)}"
            if what == "name":
                cause += f", expected {'a VMID' if self.format.typed_ids else _NAME_RULE}"
            self.faults.append(Fault(head.number, cause, section.name))
            self.strays += [line for line in section.values.lines if not is_comment(line.text)]
            self._read_gap(section.after, None)
            return
        key = f"{section.type}:{section.name}" if self.format.typed_ids else section.name
        entry = self.entries.get(key)
        if entry is None:
            entry = self.entries[key] = Entry(section.type, section.name)
        else:
            first = entry.sections[0].head.number
            entry.errors.append(Fault(head.number, f"'{key}' is already defined in line {first}"))
        entry.sections.append(section)
        if not self._is_clean(section):
            expected = f"expected '{section.type}: {section.name}'"
            entry.errors.append(Fault(head.number, f"damaged header {quote(head.text)}, {expected}"))
        for line in section.values.lines:
            if not line.is_understood:
                entry.strays.append(line)
                cause = f"{quote(line.text)} is neither a header nor an indented option"
                entry.errors.append(Fault(line.number, cause))
        self._read_gap(section.after, entry)

    def _read_gap(self, lines: Iterable[Line], owner: Entry | None) -> None:
        """Check the lines between two sections. Options there were probably meant for the section above."""
        commented_out = False
        for line in lines:
            if is_comment(line.text):
                if self.format.damaged_header(line.text.strip().lstrip("# \t")):
                    owner, commented_out = None, True
            elif not line.text.strip():
                continue
            elif owner is not None and _first_word(line.text) in self.format.keys:
                owner.strays.append(line)
                cause = f"{quote(line.text)} is separated from its section by an empty line"
                owner.errors.append(Fault(line.number, cause))
            else:
                if not line.text[0].isspace():
                    owner = None  # a header beyond recognition: the following options are its own
                if not commented_out:
                    self.strays.append(line)
                self.faults.append(Fault(line.number, f"{quote(line.text)} belongs to no section"))

    def _check(self, entry: Entry) -> None:
        declared = self.format.types[entry.type].keys
        seen: dict[str, str] = {}
        for line in entry.lines():
            if line.key is None:
                continue
            key, text = line.key, self._grammar.meaning(line)
            if _LIST_ITEM.match(key):
                entry.strays.append(line)
                entry.errors.append(Fault(line.number, f"{quote(line.text)}: a list must be on one line"))
            elif key not in declared:
                entry.texts.setdefault(key, text)
                word = "state" if text in ("stopped", "disabled", "ignored") else key
                meant = intended_key(word, [each for each in _RESTRICTING if each in declared])
                if meant and all(other.key != meant for other in entry.lines()):
                    entry.errors.append(
                        Fault(line.number, f"unknown option {quote(key)}: is it '{meant}'?", meant)
                    )
                else:
                    entry.notes.append(Fault(line.number, f"unknown option {quote(key)} has no effect", key))
            elif key not in seen:
                seen[key] = text
                self._convert(entry, declared[key], line, text)
            elif text != seen[key] and key != "comment":
                entry.values.pop(key, None)
                entry.texts[key] = seen[key]
                cause = f"'{key}' is set twice, to {quote(seen[key])} and {quote(text)}"
                entry.errors.append(Fault(line.number, cause, key))
        for key, parameter in declared.items():
            if not parameter.optional and key not in seen:
                entry.errors.append(Fault(entry.sections[0].head.number, f"'{key}' is missing", key))

    def _convert(self, entry: Entry, declared: Parameter, line: Line, text: str) -> None:
        key = line.key or ""
        if key == "comment":
            entry.values[key] = unquote(text) if self.format.encoded_comments else text
            return
        value, problem = declared.check(key, text or _bare_value(declared), words=True)
        if problem is None and value != []:
            entry.values[key] = value
        else:
            entry.texts[key] = text
            entry.errors.append(Fault(line.number, _explain(declared, key, text), key))

    def _write(self, section: Section, values: Mapping[str, object], delete: Collection[str]) -> None:
        declared = self.format.types[section.type].keys

        def rank(key: str) -> tuple[int, str]:
            if key in ("comment", "disable"):
                return 0, key
            return (1 if key in declared and not declared[key].optional else 2), key

        lines = section.values.lines
        for key in delete:
            section.values.pop(key, None)
        for key, value in values.items():
            text = self._to_text(key, value)
            if text is None:
                section.values.pop(key, None)
            elif key in section.values:
                section.values[key] = text
                kept = section.values.line(key)
                lines[:] = [line for line in lines if line.key != key or line is kept]
            else:
                section.values[key] = text
                new = section.values.line(key)
                lines.remove(new)
                later = (n for n, line in enumerate(lines) if line.key and rank(line.key) > rank(key))
                lines.insert(next(later, len(lines)), new)

    def _to_text(self, key: str, value: object) -> str | None:
        """Return a value as it is written, or None if the key is to be left out."""
        if key == "disable":
            return "" if value else None  # the original reads "disable 0" as disabled
        if isinstance(value, bool):
            return str(int(value))
        if isinstance(value, list | tuple):
            return ",".join(value)
        text = str(value).strip()
        if key == "comment" and self.format.encoded_comments:
            text = _ENCODED.sub(_percent_encode, text)
        # Ansible sets a resource's comment to "" and expects to read that back.
        return text if key == "comment" and self.format.typed_ids else text or None


def quote(text: str) -> str:
    """Quote text from a file for a message: shortened, and without control characters."""
    text = text.strip()
    shown = "".join(char if char.isprintable() else " " if char == "\t" else "?" for char in text[:MAX_QUOTE])
    return f"'{shown}...'" if len(text) > MAX_QUOTE else f"'{shown}'"


def _first_word(raw: str) -> str:
    match = _FIRST_WORD.match(raw)
    return match[1].lower() if match else ""


def _outside(fault: Fault) -> str:
    return f"(skip section {quote(fault.key)}): {fault.cause}" if fault.key else f"- {fault.cause}"


def _bare_value(declared: Parameter) -> str:
    return "1" if isinstance(declared, Boolean) else ""


def _explain(declared: Parameter, key: str, text: str) -> str:
    if not split_list(text):
        return f"'{key}' has no value"
    if isinstance(declared, Boolean):
        problem = "expected 0 or 1"
    elif not isinstance(declared, String):
        problem = "expected a whole number, 0 or more"
    elif declared.enum:
        problem = f"expected one of {', '.join(declared.enum)}"
    elif (declared.format or "").endswith("-list"):
        text = next((item for item in split_list(text) if declared.check(key, item)[1]), text)
        problem = "expected NODE or NODE:PRIORITY" if key == "nodes" else "expected vm:ID or ct:ID"
    else:
        problem = "expected a name"
    return f"invalid value {quote(text)} for '{key}', {problem}"


def _percent_encode(match: re.Match[str]) -> str:
    return "".join(f"%{byte:02X}" for byte in match[0].encode("utf-8", "replace"))
