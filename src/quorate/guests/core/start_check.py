"""The result of a guest's start check, and the list in which a check collects it. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from enum import Enum
from typing import Any, Literal, NamedTuple

from quorate.base.errors import QuorateError
from quorate.guests.core.errors import GuestError


class Purpose(Enum):
    START = "start"
    """``qm start`` or ``pct start``."""
    RECOVERY = "recovery"
    """HA's start, which does without ISO images and pending changes that the node cannot provide."""
    MIGRATION = "migration"
    """The arrival of a running guest. A VM continues with its current options, and a container restarts."""


class StorageOutageError(GuestError):
    """A whole storage is unusable on this node."""


class UndecidedError(GuestError):
    """Only a real start can show whether the node provides this."""


class Blocker(NamedTuple):
    key: str
    """The option; empty if the cause is the node or the whole config."""
    text: str
    is_outage: bool = False


class StartResult(NamedTuple):
    blockers: tuple[Blocker, ...] = ()
    unknown: str = ""
    """Why it is open whether the guest starts."""
    notes: tuple[str, ...] = ()
    """What the start would do without."""

    @property
    def state(self) -> Literal["ok", "blocked", "unknown"]:
        return "blocked" if self.blockers else "unknown" if self.unknown else "ok"

    @property
    def reason(self) -> str:
        """Why the state is not ``ok``."""
        return "; ".join(dict.fromkeys(blocker.text for blocker in self.blockers)) or self.unknown

    def to_json(self) -> dict[str, Any]:
        return {key: value for key, value in self._asdict().items() if value}

    @classmethod
    def from_json(cls, values: Mapping[str, Any]) -> StartResult:
        """Raises TypeError, AttributeError."""
        blockers = tuple(Blocker(*each[: len(Blocker._fields)]) for each in values.get("blockers", ()))
        return cls(blockers, str(values.get("unknown", "")), tuple(values.get("notes", ())))


class Checklist:
    """Collects the failures of all steps, so that the first does not hide the others."""

    def __init__(self) -> None:
        self.blockers: list[Blocker] = []
        self.notes: list[str] = []
        self._unknown: list[str] = []

    @contextmanager
    def step(self, key: str = "", prefix: str = "") -> Iterator[None]:
        """Record the block's error as a blocker of this option, and continue after the block."""
        try:
            yield
        except UndecidedError as err:
            self._unknown.append(f"{prefix}{err}")
        except StorageOutageError as err:
            self.blockers.append(Blocker(key, str(err), is_outage=True))
        except (QuorateError, ValueError) as err:
            self.block(key, f"{prefix}{err}")
        except OSError as err:
            self.block(key, prefix + (f"'{err.filename}': " if err.filename else "") + str(err.strerror))

    def block(self, key: str, text: str) -> None:
        self.blockers.append(Blocker(key, text))

    def result(self) -> StartResult:
        return StartResult(tuple(dict.fromkeys(self.blockers)), "; ".join(self._unknown), tuple(self.notes))


def pending_objection(current: StartResult, changed: StartResult) -> str | None:
    """Return the warning of an HA start that leaves pending changes pending, because they add blockers."""
    added = StartResult(tuple(blocker for blocker in changed.blockers if blocker not in current.blockers))
    return f"starting without the pending changes: {added.reason}" if added.blockers else None
