"""A shared file with its companion: what they mean together, and the writes that change them. Pure."""

from __future__ import annotations

import zlib
from enum import Enum, auto
from functools import lru_cache
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.companion import options, sections
from quorate.config.companion.names import COMPANIONS, DATACENTER
from quorate.config.lines import decode, encode, line_end, split_lines, split_mark

_COMMENT: Final = "# quorate: "
_COMPLETE: Final = f"{_COMMENT}this file is complete"
"""Proxmox VE drops comments with our settings, while editors and 0.4 keep them. So in a file with this line,
a missing setting was deleted on purpose. Not for datacenter.cfg, whose comments are its description."""
_COPY: Final = f"{_COMMENT}only a copy"

Write = tuple[str, bytes | None]
"""A path and its new content; None removes it."""


class Layout(Enum):
    """Where quorate's own settings are stored."""

    INLINE = auto()
    """In the shared file: no node runs Proxmox VE."""
    SPLIT = auto()
    """In the companion."""
    COPIED = auto()
    """In both: some nodes run Proxmox VE, and others a quorate that reads no companions."""


@dataclass(frozen=True, slots=True)
class Pair:
    """The stored contents of ``path`` and of its companion; None for a missing file."""

    path: str
    shared: bytes | None
    companion: bytes | None

    @property
    def layout(self) -> Layout:
        if self.companion is None:
            return Layout.INLINE
        return Layout.COPIED if _has_comment(self.companion, _COPY) else Layout.SPLIT

    def content(self) -> bytes:
        """Return the file with all settings."""
        return _merge(self)[0]

    def dropped(self) -> list[str]:
        """Return the companion's settings whose job or option was deleted or replaced in the shared file."""
        return _merge(self)[1]

    def unused_lines(self) -> list[str]:
        """Return the companion's comments and its lines that have no effect. Every write keeps them."""
        body = self._body()
        is_options = self.path == DATACENTER
        lines = options.unused_lines(body) if is_options else sections.unused_lines(self.path, body)
        return [line.rstrip() for line in lines if line.strip()]

    def writes(self, content: bytes, layout: Layout) -> tuple[list[Write], list[Write]]:
        """Return the writes that put ``content`` into effect, and those that then establish the layout.

        The first list ends with the shared file, because pmxcfs has no change counter for companions.
        """
        path, companion = self.path, COMPANIONS[self.path]
        target = self.holding(content, layout)
        if target.companion == self.companion:
            return [(path, target.shared)], []
        if path == DATACENTER:  # each setting reaches its new place before it leaves the old one
            steps = [(companion, target.companion), (path, target.shared)]
            return [steps[1], *steps] if layout is Layout.INLINE else steps, []
        complete = _marked(_without_comments(target.content()), path)
        commit: list[Write] = [(path, complete)]
        if (body := self._body()) != _without_comments(self.companion):
            commit.insert(0, (companion, _companion(path, body, self.layout)))
        cleanup = [(companion, target.companion), (path, target.shared)]
        return commit, cleanup[:1] if target.shared == complete else cleanup

    def holding(self, content: bytes, layout: Layout) -> Pair:
        """Return the files that store ``content`` in a layout."""
        path, own = self.path, ""
        text = _decode(content) if path == DATACENTER else _without_comments(content)
        if layout is Layout.INLINE:
            shared = encode(text)
        elif path == DATACENTER:  # never copied, as Proxmox VE would discard the whole lines
            text, own = options.split(text, self._body())
            shared, layout = encode(text), Layout.SPLIT
        else:
            text = sections.normalize(path, text)
            theirs, own = sections.split(path, text, self._body())
            shared = _marked(text, path) if own and layout is Layout.COPIED else encode(theirs)
        body = "".join(f"{line}\n" for line in self.unused_lines()) + own
        return Pair(path, shared, _companion(path, body, layout))

    def _body(self) -> str:
        body = split_mark(_without_comments(self.companion))[1]
        if self.path == DATACENTER or _has_comment(self.shared, _COMPLETE):
            return body
        return sections.suspend_conflicts(self.path, _decode(self.shared), body)


@lru_cache(maxsize=2 * len(COMPANIONS))
def _merge(pair: Pair) -> tuple[bytes, list[str]]:
    shared, companion = _decode(pair.shared), _without_comments(pair.companion)
    if pair.path == DATACENTER:
        text, dropped = options.merge(shared, companion)
    elif _has_comment(pair.shared, _COMPLETE):
        text, dropped = shared, []
    else:
        is_copy = pair.layout is Layout.COPIED
        text, dropped = sections.merge(pair.path, shared, companion, may_be_stale=is_copy)
    return encode(text), dropped


def _companion(path: str, body: str, layout: Layout) -> bytes | None:
    if not body:
        return None
    title = f"{_COMMENT}the part of {path} that Proxmox VE would erase. You can edit it."
    if layout is Layout.COPIED:
        title = f"{_COPY} of what Proxmox VE would erase. Edit {path} instead."
    # An edit outdates the checksum. That causes a write of the shared file, which refreshes readers' caches.
    return encode(f"{title} ({zlib.crc32(encode(body)):08x})\n{body}")


def _marked(text: str, path: str) -> bytes:
    comment = f"{_COMPLETE}. Without this line, {COMPANIONS[path]} is added to it."
    return encode(f"{comment}{line_end(text)}{split_mark(text)[1]}")


def _has_comment(content: bytes | None, start: str) -> bool:
    return any(line.lstrip().startswith(start) for line in split_lines(split_mark(_decode(content))[1]))


def _without_comments(content: bytes | None) -> str:
    """Return a file's text without the comments of this module."""
    mark, text = split_mark(_decode(content))
    ours = (_COMPLETE, _COPY, f"{_COMMENT}the part of ")
    return mark + "".join(line for line in split_lines(text) if not line.lstrip().startswith(ours))


def _decode(content: bytes | None) -> str:
    return decode(content or b"", errors="surrogateescape")
