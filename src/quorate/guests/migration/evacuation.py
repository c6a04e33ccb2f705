"""Moves many guests to another node, a few at a time (guests 10.5). No I/O: the mover is injected.

It always terminates: each guest is tried once, and is either moved or stays with its reason.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from quorate.base.clock import Clock
from quorate.base.dataclass import dataclass
from quorate.guests.core.errors import GuestError
from quorate.guests.core.power import Job
from quorate.guests.core.startup import LocalGuest

POLL_SECONDS: Final = 0.5


class Mover(Protocol):
    def obstacles(self, guest: LocalGuest) -> list[str]:
        """Return the guest's migration blockers that are known in advance."""

    def move(self, guest: LocalGuest) -> Job:
        """Begin a migration, in a task of its own. Raises GuestError."""


@dataclass(frozen=True, slots=True)
class Stayed:
    """A guest that is still here, and why."""

    guest: LocalGuest
    reason: str


def evacuate(
    guests: Sequence[LocalGuest], mover: Mover, *, workers: int, say: Callable[[str], None], clock: Clock
) -> list[Stayed]:
    """Migrate the guests in VMID order; return those that stayed."""
    stayed: list[Stayed] = []
    running: list[tuple[LocalGuest, Job]] = []

    def look(most: int) -> None:
        """Poll until at most ``most`` migrations are running."""
        while True:
            for entry in list(running):
                guest, job = entry
                if (status := job.status()) is None:
                    continue
                running.remove(entry)
                if status == "OK" or status.startswith("WARNINGS: "):
                    say(f"{guest.label} was moved")
                else:
                    stay(guest, status)
            if len(running) <= most:
                return
            clock.sleep(POLL_SECONDS)

    def stay(guest: LocalGuest, reason: str) -> None:
        stayed.append(Stayed(guest, reason))
        say(f"{guest.label} stays: {reason}")

    for guest in sorted(guests, key=lambda guest: guest.vmid):
        look(workers - 1)
        if obstacles := mover.obstacles(guest):
            say(f"Check {guest.label}: skip {guest.label} - precondition check failed:")
            for obstacle in obstacles:
                say(f"  {obstacle}")
            stay(guest, "; ".join(obstacles))
            continue
        say(f"Check {guest.label}: precondition check passed")
        say(f"Migrating {guest.label}")
        try:
            running.append((guest, mover.move(guest)))
        except GuestError as err:
            stay(guest, str(err))
    look(0)
    return stayed
