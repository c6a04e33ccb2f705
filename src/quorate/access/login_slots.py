"""Limits the logins that wait for another server: one that hangs must not occupy all of pvedaemon."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.base.settings import Settings
from quorate.base.waiting import wait_until

MAX_LOGINS: Final = 6
"""At a time, per realm and node."""
SLOT_SECONDS: Final = 1.0
SLOTS: Final = "/run/pve-realm-logins"


@contextmanager
def login_slot(settings: Settings, realm: str, error: Callable[[str], Exception]) -> Iterator[None]:
    """Raises ``error`` if none becomes free."""
    with ExitStack() as stack:

        def take() -> bool:
            for number in range(MAX_LOGINS):
                with suppress(LockTimeoutError):
                    stack.enter_context(file_lock(settings.at(SLOTS) / f"{realm}.{number}", 0, mode=0o600))
                    return True
            return False

        try:
            is_taken = wait_until(take, SLOT_SECONDS, 0.05)
        except OSError as err:
            raise error(f"unable to lock a file in {SLOTS}: {err.strerror}") from err
        if not is_taken:
            raise error(f"{MAX_LOGINS} other logins are waiting for the servers of realm '{realm}'")
        yield
