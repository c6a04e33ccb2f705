"""Environment, logging and exit of all commands for administrators."""

from __future__ import annotations

import os
import sys
import syslog
from collections.abc import Callable, Sequence
from typing import NoReturn

from quorate.base.process.title import hide_arguments, set_process_name


def run_command_line(name: str, main: Callable[[Sequence[str]], int]) -> NoReturn:
    """Run ``main`` with the process's arguments and exit with its status.

    PATH and HOME are reset: programs started as root must not depend on the caller's values.
    """
    os.environ["PATH"] = "/sbin:/bin:/usr/sbin:/usr/bin"
    os.environ["HOME"] = "/root"
    set_process_name(name)
    hide_arguments(sys.argv[1:])
    syslog.openlog(os.environ.get("PVE_LOG_ID") or name, 0, syslog.LOG_DAEMON)
    try:
        status = main(sys.argv[1:])
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        status = 130
    except BrokenPipeError:
        # The reader closed our output, so exit silently.
        status = 1
    try:
        sys.stdout.flush()
    except OSError as err:
        if not isinstance(err, BrokenPipeError):
            print(f"{name}: cannot write the output: {err.strerror}", file=sys.stderr)
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)  # Python flushes again at exit
        status = status or 1
    sys.exit(status)
