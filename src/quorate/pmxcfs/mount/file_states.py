"""Lifecycle of a regular file as a transition table: state x event -> state."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Final


class State(enum.Enum):
    """Where a file is that the kernel knows."""

    __hash__ = object.__hash__  # Enum's own is a Python function, and these are keys for every created file

    NEW = "created here; the CREATE is sent together with the content"
    CREATING = "the CREATE was sent"
    STORED = "in the tree"
    UNLINKED = "removed, but open here: this node keeps the content"
    GONE = "removed, or never stored"


class Event(enum.Enum):
    """An event in a file's lifecycle."""

    __hash__ = object.__hash__

    SENT = "the CREATE is sent"
    CREATED = "the CREATE was delivered, and the file is this one"
    FAILED = "the CREATE was refused, or the kernel knows the file as another inode"
    REMOVED = "removed, by whichever node; nobody here has it open"
    REMOVED_OPEN = "removed, by whichever node, while it is open here"
    CLOSED = "the last handle of a removed file was closed"


TRANSITIONS: Final[Mapping[tuple[State, Event], State]] = {
    (State.NEW, Event.SENT): State.CREATING,
    (State.CREATING, Event.CREATED): State.STORED,
    (State.CREATING, Event.FAILED): State.GONE,
    (State.STORED, Event.REMOVED): State.GONE,
    (State.STORED, Event.REMOVED_OPEN): State.UNLINKED,
    (State.UNLINKED, Event.CLOSED): State.GONE,
}
"""All valid transitions; a KeyError indicates a bug."""

MAKING: Final = frozenset({State.NEW, State.CREATING})
"""Not in the tree yet, but found under its name."""
