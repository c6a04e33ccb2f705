"""The command line of a daemon: ``start [--foreground] [--debug]``, ``stop``, ``restart``, ``status``."""

from __future__ import annotations

import argparse
import logging
import os
import sys
import syslog
from collections.abc import Callable
from typing import Final

from quorate.base.process.commands import NOT_FOUND, CommandError, run_command
from quorate.base.process.title import set_process_name
from quorate.base.settings import Settings
from quorate.supervisor.restarting import RestartError, ask_for_restart
from quorate.supervisor.supervisor import FAILED, ServiceError

SYSTEMCTL_SECONDS: Final = 90.0


def daemon_command(
    name: str, description: str, run: Callable[[Settings], None], *, errors: tuple[type[Exception], ...] = ()
) -> None:
    """Parse the arguments and act on them. A `ServiceError` or one of ``errors`` from ``run`` is printed."""
    parser = argparse.ArgumentParser(prog=name, description=description)
    words = parser.add_subparsers(dest="word", required=True)
    start = words.add_parser("start", help="start the service, or serve in this process with --foreground")
    start.add_argument(
        "--foreground", action="store_true", help="serve in this process, log to standard error"
    )
    start.add_argument(
        "--debug", nargs="?", const="1", default="0", help="log more, and stay in the foreground"
    )
    words.add_parser("stop", help="stop the service")
    restart = words.add_parser(
        "restart", help="reload configuration and program; running requests are completed"
    )
    restart.add_argument(
        "--supervisor", type=int, metavar="PID", help="what systemd runs: ask this process of the service"
    )
    words.add_parser("status", help="print running or stopped")
    options = parser.parse_args()
    # Also for the workers that are forked: their lines are the service's, not those of a file name
    set_process_name(name)
    syslog.openlog(os.environ.get("PVE_LOG_ID") or name, 0, syslog.LOG_DAEMON)
    if options.word == "restart" and options.supervisor is not None:
        sys.exit(_ask(name, options.supervisor))
    if options.word != "start":
        sys.exit(_systemctl(name, options.word))
    debug = options.debug not in ("0", "")
    if not options.foreground and not debug:
        sys.exit(_systemctl(name, "start"))
    logging.basicConfig(
        level=logging.DEBUG if debug else logging.INFO, format="%(levelname)s: %(message)s", stream=sys.stderr
    )
    logging.getLogger("asyncio").setLevel(logging.WARNING)
    expected: tuple[type[Exception], ...] = (ServiceError, *errors)
    try:
        run(Settings())
    except expected as err:
        print(f"{name}: {err}", file=sys.stderr)
        sys.exit(FAILED)


def _ask(name: str, supervisor: int) -> int:
    try:
        ask_for_restart(supervisor)
    except RestartError as err:
        print(f"{name}: {err}", file=sys.stderr)
        return FAILED
    return 0


def _systemctl(name: str, word: str) -> int:
    if word == "status":
        active = _run_systemctl("is-active", "--quiet", f"{name}.service") == 0
        print("running" if active else "stopped")
        return 0
    verb = "reload-or-restart" if word == "restart" else word
    return _run_systemctl(verb, f"{name}.service")


def _run_systemctl(*arguments: str) -> int:
    try:
        status = run_command(
            ["systemctl", *arguments], check=False, timeout=SYSTEMCTL_SECONDS, interactive=True
        ).status
    except CommandError as err:
        print(f"systemctl {' '.join(arguments)}: {err.reason}", file=sys.stderr)
        return FAILED
    if status == NOT_FOUND:
        print("there is no systemctl here: use 'start --foreground'", file=sys.stderr)
        return FAILED
    return status
