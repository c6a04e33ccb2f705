"""Edits user.cfg line by line, preserving unaffected text byte for byte (pvecm 7.4). Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from quorate.access.users import (
    ROOT,
    SECTIONS,
    AclEntry,
    Entry,
    Rule,
    UserConfig,
    acl_lines,
    entries_of,
    format_user_config,
    parse_lines,
    parse_user_config,
    role_names,
    rules_of,
    split_fields,
    split_token,
    to_line,
)
from quorate.config.lines import ENDS, line_end, split_lines, split_mark
from quorate.schema.formats import split_list

_PATH: Final = 2
_MEMBERS: Final = 3
"""Field indexes of the path and the members in an ACL line; the roles follow."""


def change_text(text: str, config: UserConfig) -> str:
    """Return the text of user.cfg, updated to match ``config``."""
    before = parse_user_config(text)[0]
    if not text.strip() or text == format_user_config(before):
        return format_user_config(config)
    mark, text = split_mark(text)
    lines = _Lines(split_lines(text))
    lines.change_entries(entries_of(before), entries_of(config))
    for path in sorted(before.acl.keys() | config.acl.keys()):
        was, now = before.acl.get(path, AclEntry()), config.acl.get(path, AclEntry())
        if was != now:
            lines.change_rules(path, rules_of(was), rules_of(now))
    return mark + lines.to_text()


def rule_below(line: str, top: str) -> str | None:
    """Return an ACL line's path after ``top``, possibly empty; None unless it is at or below ``top``."""
    kind, path = parse_lines([line])[2][0] or ("", "")
    return path.removeprefix(top) if kind == "acl" and f"{path}/".startswith(f"{top}/") else None


def move_rule(line: str, old: str, new: str) -> str:
    """Replace the path prefix ``old`` with ``new`` if the line is an ACL entry at or below ``old``."""
    rest = rule_below(line, old)
    if rest is None:
        return line
    fields = line.split(":")
    fields[_PATH] = fields[_PATH].replace(fields[_PATH].strip(), new + rest)
    return ":".join(fields)


@dataclass(slots=True)
class _Line:
    text: str
    entry: Entry | None
    """The entry that the line defines, if any."""


class _Lines:
    def __init__(self, texts: Sequence[str]) -> None:
        self._end = line_end(texts[0])
        entries = parse_lines(texts)[2]
        self._lines = [_Line(text, entry) for text, entry in zip(texts, entries, strict=True)]

    def to_text(self) -> str:
        return "".join(line.text for line in self._lines)

    def change_entries(
        self, before: Mapping[Entry, Sequence[str]], after: Mapping[Entry, Sequence[str]]
    ) -> None:
        for entry in before.keys() - after.keys():
            self._drop(entry)
        present = {line.entry for line in self._lines}
        for entry, fields in after.items():
            if entry not in present:
                if before.get(entry) != fields or self._is_needed(entry, after):
                    self._insert(_Line(to_line(*entry, *fields) + self._end, entry))
            elif before[entry] != fields:
                last = [line for line in self._lines if line.entry == entry][-1]
                last.text = self._put(last.text, before[entry], fields)
                self._drop(entry, but=last)

    @staticmethod
    def _is_needed(entry: Entry, after: Mapping[Entry, Sequence[str]]) -> bool:
        """Return whether the entry is root@pam and has tokens; only then does it need an explicit line."""
        return entry == ("user", ROOT) and any(
            kind == "token" and split_token(name)[0] == ROOT for kind, name in after
        )

    def change_rules(self, path: str, before: Mapping[Rule, bool], after: Mapping[Rule, bool]) -> None:
        """Update the ACL lines of a path. Members with unchanged roles keep their position."""
        missing = dict(after)
        for line in [line for line in self._lines if line.entry == ("acl", path)]:
            fields = split_fields(line.text) + [""] * _MEMBERS
            roles = role_names(fields[_MEMBERS + 1])
            members = split_list(fields[_MEMBERS])
            same = [
                who
                for who in members
                if who == ROOT or all(before[who, role] == after.get((who, role)) for role in roles)
            ]
            for who in same:
                for role in roles:
                    missing.pop((who, role), None)
            if not same:
                self._lines.remove(line)
            elif same != members:
                line.text = self._put(line.text, _listed(members), _listed(same), at=_MEMBERS)
        for text in acl_lines(path, missing):
            self._insert(_Line(text + self._end, ("acl", path)))

    def _put(self, text: str, before: Sequence[str], after: Sequence[str], at: int = 2) -> str:
        """Replace the changed fields, starting at index ``at``; keep the others verbatim."""
        body = text.rstrip("\r\n")
        end = text[len(body) :]
        fields = body.split(":")
        fields += [""] * (at + len(after) + 1 - len(fields))
        for place, (old, new) in enumerate(zip(before, after, strict=True), at):
            if old != new:
                fields[place] = new
        return ":".join(fields) + end

    def _drop(self, entry: Entry, but: _Line | None = None) -> None:
        self._lines = [line for line in self._lines if line.entry != entry or line is but]

    def _insert(self, new: _Line) -> None:
        """Insert a line in order of type and name, as far as the file is sorted."""
        assert new.entry is not None
        order = _order(new.entry)
        known = [(_order(line.entry), place) for place, line in enumerate(self._lines) if line.entry]
        same = [place + 1 for other, place in known if other == order]
        before = [place + 1 for other, place in known if other <= order]
        behind = [place for other, place in known if other > order]
        place = max(same or before or [min(behind, default=len(self._lines))])
        # A definition must precede the sections that can refer to it.
        place = min([place, *(at for other, at in known if other[0] > order[0])])
        if place and not self._lines[place - 1].text.endswith(ENDS):
            self._lines[place - 1].text += self._end
        self._lines.insert(place, new)


def _order(entry: Entry) -> tuple[int, str, str]:
    kind, name = entry
    owner, token = split_token(name) if kind == "token" else (name, None)
    return SECTIONS[kind], owner, token or ""


def _listed(names: Sequence[str]) -> tuple[str]:
    return (",".join(names),)
