"""Determines, without sending anything, whether an event from this node would reach a recipient."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from quorate.base.settings import Settings
from quorate.config.notification_keys import TARGET_KINDS
from quorate.config.notifications import Entry
from quorate.notify.event import Event
from quorate.notify.results import read_result
from quorate.notify.sender import direct_target, select_targets
from quorate.notify.store import Environment, read_config, read_environment
from quorate.notify.targets.mail import missing_recipients
from quorate.notify.targets.sendmail import missing_mta


class Reach:
    """A snapshot of the notification settings. Needs root. Raises CfsError."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._entries = read_config(settings).entries()
        self.targets = [
            each for each in self._entries.values() if each.kind in TARGET_KINDS and not each.disabled
        ]

    @cached_property
    def environment(self) -> Environment:
        return read_environment(self._settings)

    def setup_problem(self, target: Entry) -> str | None:
        """Return why every delivery to this target must fail."""
        problems: list[str | None] = [*target.problems]
        if target.kind == "sendmail":
            problems.append(missing_mta(self._settings))
        if target.kind in ("sendmail", "smtp"):
            problems.append(missing_recipients(target, self.environment))
        return "; ".join(filter(None, problems)) or None

    def usable_targets(self, event: Event) -> list[Entry]:
        """Return the event's targets that have no `setup_problem`."""
        selected = select_targets(self._entries, event, lambda _problem: None)
        return [target for target in selected if self.setup_problem(target) is None]

    def blocker(self, event: Event, mailto: Sequence[str] | None = None) -> str | None:
        """Return why no target is known to work for the event. ``mailto``: it bypasses the matchers."""
        reasons: list[str] = []
        targets = (
            select_targets(self._entries, event, reasons.append)
            if mailto is None
            else [direct_target(mailto)]
        )
        for target in targets:
            last = read_result(self._settings, target.name)
            problem = self.setup_problem(target)
            if problem is None and last is not None and last.error is not None:
                problem = "its last delivery failed"
            if problem is None:
                return None
            reasons.append(f"target '{target.name}': {problem}")
        return "; ".join(reasons) or "no matcher sends it to an enabled target"
