"""Hands a notification to the node's mail transfer agent, which queues it and retries."""

from __future__ import annotations

from typing import Final

from quorate.base.packages import PACKAGES
from quorate.base.process.commands import CommandError, run_command
from quorate.base.settings import Settings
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
    if problem := missing_mta(environment.settings):
        raise DeliveryError(problem)
    mail = compose(target, event, environment)
    argv = [str(program), "-i", "-f", mail.sender, "--", *mail.recipients]
    try:
        run_command(argv, stdin=mail.content, timeout=TIMEOUT)
    except CommandError as err:
        raise DeliveryError(f"sendmail failed: {err.reason} {err.stderr}") from err
    mail.require_complete()


def missing_mta(settings: Settings) -> str | None:
    """Return what to install if this node cannot send mail."""
    if settings.at(PROGRAM).exists():
        return None
    advice = f"install the package {PACKAGES['sendmail']} or another MTA, or use an SMTP target"
    return f"{PROGRAM} is missing: {advice}"
