"""Hands a notification to the node's mail transfer agent, which queues it and retries."""

from __future__ import annotations

from typing import Final

from quorate.base.commands import CommandError, run_command
from quorate.config.notifications import Entry
from quorate.notify.event import DeliveryError, Event
from quorate.notify.store import Environment
from quorate.notify.targets.mail import compose

TIMEOUT: Final = 20.0
"""Seconds. Some agents, such as msmtp, deliver before they exit."""
PROGRAM: Final = "/usr/sbin/sendmail"


def send(target: Entry, event: Event, environment: Environment) -> None:
    """Raises DeliveryError."""
    program = environment.settings.at(PROGRAM)
    if not program.exists():
        raise DeliveryError(
            f"{PROGRAM} is missing: install the package postfix or another MTA, or use an SMTP target"
        )
    mail = compose(target, event, environment)
    argv = [str(program), "-i", "-f", mail.sender, "--", *mail.recipients]
    try:
        run_command(argv, stdin=mail.content, timeout=TIMEOUT)
    except CommandError as err:
        raise DeliveryError(f"sendmail failed: {err.reason} {err.stderr}") from err
    mail.require_complete()
