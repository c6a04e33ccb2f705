"""The commands ``ha-manager fast-failover ...``."""

from __future__ import annotations

import sys
from dataclasses import replace
from functools import partial
from typing import Any, cast

from quorate.api.operations.cluster.availability.ha_fast_failover import PAUSE, STATUS, SWITCH
from quorate.base.settings import Settings
from quorate.cli.framework.commandtree import Command, CommandFailed, in_caller
from quorate.cli.framework.operation_commands import OUTPUT, Entry, call, operation_command, show
from quorate.schema import Boolean, Operation


def fast_failover_commands(settings: Settings, group: int) -> list[Command]:
    """Return the commands, all in ``group`` of the usage text."""

    def command(verb: str, operation: Operation, **fixed: str) -> Command:
        entry = Entry(f"{operation.method} {operation.path}", fixed=fixed, silent=True)
        return operation_command(settings, f"fast-failover {verb}", entry, operation, group=group)

    on = command("on", SWITCH, enabled="1")
    yes = Boolean(description="Do not ask for confirmation.", default=False, optional=True)
    return [
        in_caller(
            replace(
                on,
                description="Show the times and the price of fast failover, and switch it on.",
                parameters={**on.parameters, "yes": yes},
                run=partial(_switch_on, settings, on),
            )
        ),
        replace(
            command("off", SWITCH, enabled="0"), description="Return to the standard timers.", parameters={}
        ),
        replace(
            command("status", STATUS),
            parameters={"output-format": OUTPUT["output-format"]},
            run=partial(_show_status, settings),
        ),
        command("pause", PAUSE),
    ]


def _switch_on(settings: Settings, switch: Command, params: dict[str, Any]) -> int:
    is_confirmed = params.pop("yes", False)
    status = cast(dict[str, Any], call(settings, STATUS, params))
    if "blocker" not in status:  # otherwise the operation refuses
        print(f"A node that cannot renew its lock for {status['timeout']} s will be reset.")
        print(f"Its guests will be recovered after {status['fence-wait']} s instead of 120 s.")
        print(status["price"])
        _print_warnings(status)
        if not (is_confirmed or status["enabled"] or _confirm()):
            raise CommandFailed("fast failover stays off; confirm on a terminal, or add '--yes'")
    return switch.run(params)


def _confirm() -> bool:
    if not sys.stdin.isatty():
        return False
    print("Switch fast failover on (yes/no)? ", end="", flush=True)
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _show_status(settings: Settings, params: dict[str, Any]) -> int:
    status = cast(dict[str, Any], call(settings, STATUS, {}))
    if params.get("output-format", "text") != "text":
        show(STATUS, status, params)
        return 0
    if "blocker" in status:
        detail = f"it cannot be used: {status['blocker']}"
    elif "paused" in status:
        detail = f"paused for {status['paused']}"
    elif status["enabled"]:
        detail = f"write margin {status['write-margin']} s"
    else:
        detail = f"with it, failover would begin after {status['fence-wait']} s"
    print(f"fast failover is {'on' if status['enabled'] else 'off'}; {detail}")
    for node in status["nodes"]:
        print(node["status"])
    _print_warnings(status)
    return 0


def _print_warnings(status: dict[str, Any]) -> None:
    for warning in status["warnings"]:
        print(f"warning: {warning}")
