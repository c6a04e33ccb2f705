"""Makes I/O wait while a multipath device has no path. By multipath's default it fails within seconds."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.durable import write_file
from quorate.base.process.commands import CommandError
from quorate.node.host import Host
from quorate.storage.backends.iscsi import multipath

OWN_FILE: Final = "/etc/multipath/conf.d/quorate-queue.conf"
RECONFIGURE_TIMEOUT: Final = 30.0

_CONTENT: Final = b"""\
# Guests' I/O waits two minutes for a path. quorate deletes this file once another one sets no_path_retry.
defaults {
\tno_path_retry 24
}
"""
_CHOICE: Final = re.compile(rb"^[^#!\n]*\b(no_path_retry|queue_if_no_path)\b", re.MULTILINE)


def ensure_queueing(host: Host) -> None:
    """Set a default, unless the administrator has made a choice. A failure is a warning."""
    if not multipath.is_installed():
        return
    own = host.settings.at(OWN_FILE)
    try:
        others = [host.settings.at("/etc/multipath.conf"), *own.parent.glob("*.conf")]
        is_chosen = any(_has_choice(path) for path in others if path != own)
        if is_chosen != own.exists():
            return
        if is_chosen:
            own.unlink(missing_ok=True)  # it would override multipath.conf
        else:
            own.parent.mkdir(parents=True, exist_ok=True)
            write_file(own, _CONTENT, mode=0o644)
        # A daemon that does not run reads the file at its start
        host.run(["multipathd", "reconfigure"], timeout=RECONFIGURE_TIMEOUT, check=False)
    except (OSError, CommandError) as err:
        host.out.warning(f"unable to set multipath's 'no_path_retry' in '{OWN_FILE}': {err}")


def _has_choice(path: Path) -> bool:
    with suppress(FileNotFoundError):
        return _CHOICE.search(path.read_bytes()) is not None
    return False
