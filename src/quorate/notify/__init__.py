"""Notifications: matchers route an event to mail, Gotify and webhook targets.

Importing this package is cheap: the mail and HTTP libraries are only loaded by the sender process.
"""

from __future__ import annotations

from quorate.notify.detached import send_detached as send_detached
from quorate.notify.event import Event as Event, Severity as Severity
