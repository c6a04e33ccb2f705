"""The backup command that findings suggest. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any, Final

from quorate.config.backup.options import as_text

INHERITED: Final = ("script", "exclude-path", "stdexcludes", "compress", "bwlimit", "tmpdir", "fleecing")
"""The options that the command takes from the job. Not ``mode``: pasted advice must shut no guest down,
whatever the job or vzdump.conf says."""


def backup_command(vmid: int, storage: str = "STORAGE", job: Mapping[str, Any] | None = None) -> str:
    """Return a command that prunes nothing: the storage's retention may keep fewer backups than a job's.

    ``job``: the options of the job whose run it replaces.
    """
    argv = ["--dumpdir" if storage.startswith("/") else "--storage", storage]
    for key in INHERITED:
        if job and key in job:
            for text in job[key] if key == "exclude-path" else [as_text(key, job[key])]:
                argv += [f"--{key}", text]
    return f"vzdump {vmid} --mode snapshot --prune-backups keep-all=1 {shlex.join(argv)}"
