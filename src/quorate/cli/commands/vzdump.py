"""``vzdump``: backs up guests of this node."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NoReturn

from quorate.api.dispatch.reviews import confirming, plan_of
from quorate.api.operations.nodes.guest.vzdump import NOTHING_TO_DO, RUN_PARAMETERS, start
from quorate.backup.sources import FAILURES
from quorate.base.settings import Settings
from quorate.cli.framework.commandtree import FAILED, CommandFailed
from quorate.cli.framework.completion import complete_arguments, print_completions, split_at_cursor
from quorate.cli.framework.known_names import KnownNames
from quorate.cli.framework.operation_commands import ROOT, refusal
from quorate.cli.framework.options import UsageError, full_help, parse
from quorate.cli.framework.plans import DRY_RUN, PLAN_OPTIONS, print_plan
from quorate.cli.framework.program import run_command_line
from quorate.cli.framework.root_commands import NOT_MOUNTED, is_mounted
from quorate.cli.framework.taskoutput import follow
from quorate.schema import ApiError, Array, Context, Parameters, String
from quorate.schema.formats import split_list
from quorate.schema.plans import CONFIRM_PLAN
from quorate.tasks import TaskError, Upid, local_node

PROGRAM: Final = "vzdump"
DESCRIPTION: Final = (
    "Back up guests of this node. Options that are not given come from /etc/vzdump.conf. Restore with"
    " 'qmrestore' or 'pct restore'; check an archive with 'pvesm verify-backup'."
)
PARAMETERS: Final[Parameters] = {
    **RUN_PARAMETERS,
    **PLAN_OPTIONS,
    "vmids": Array(description="Guests to back up.", items=String(format="pve-vmid-list"), optional=True),
}
POSITIONALS: Final = ("vmids",)


def main(argv: Sequence[str], settings: Settings | None = None) -> int:
    """Run ``vzdump`` with the arguments after its name; return the exit status."""
    settings = settings or Settings()
    if list(argv[:1]) == ["bashcomplete"]:
        return print_completions(lambda line, point: _complete(settings, line, point), os.environ)
    if list(argv[:1]) == ["help"] or {"--help", "-h"} & set(argv):
        print(full_help(PROGRAM, DESCRIPTION, PARAMETERS, POSITIONALS), end="")
        return 0
    try:
        return _run(settings, _parse(argv))
    except UsageError as err:
        text = "\n".join([*err.lines, f"400 {err.message}", *err.details, f"see '{PROGRAM} help'"])
    except ApiError as err:
        text = refusal(err)
    except (CommandFailed, TaskError, *FAILURES) as err:
        text = str(err)
    print(text, file=sys.stderr)
    return FAILED


def entry() -> NoReturn:
    run_command_line(PROGRAM, main)


def _parse(argv: Sequence[str]) -> dict[str, Any]:
    values: dict[str, Any] = parse(argv, PARAMETERS, POSITIONALS)
    if vmids := [vmid for word in values.pop("vmids", ()) for vmid in split_list(",".join(word))]:
        values["vmid"] = [*values.get("vmid", ()), *vmids]
    for key in values.keys() & {"dumpdir", "tmpdir", "script"}:
        values[key] = str(Path(values[key]).absolute())
    return values


def _run(settings: Settings, values: dict[str, Any]) -> int:
    if os.geteuid() != 0:
        raise CommandFailed("please run as root")
    if not is_mounted(settings):
        raise CommandFailed(NOT_MOUNTED)
    node, stdout = local_node(), None
    if values.get("node", node).lower() != node.lower():
        return 0
    ctx = Context(settings=settings, user=ROOT, node=node)
    ctx = replace(ctx, review=confirming(ctx, {CONFIRM_PLAN: values.pop(CONFIRM_PLAN, None)}))
    if values.pop(DRY_RUN, False):
        stdout = 1 if values.get("stdout") else None
        return print_plan(plan_of(lambda stop: start(replace(ctx, review=stop), values, stdout), ctx, {}), {})
    if values.get("stdout"):
        if os.isatty(1):
            raise CommandFailed("refusing to write an archive to a terminal: redirect standard output")
        stdout = os.dup(1)
    result = start(ctx, values, stdout)
    if result == NOTHING_TO_DO:
        if not values.get("quiet") and not values.get("stop"):
            print(f"none of the selected guests is on node '{node}'", file=sys.stderr)
        return 0
    with Path(os.devnull).open("w") as nowhere:
        stream = nowhere if values.get("quiet") else sys.stdout if stdout is None else sys.stderr
        return follow(Upid.parse(result), settings, stream)


def _complete(settings: Settings, line: str, point: int) -> list[str]:
    words, current = split_at_cursor(line, point)
    return complete_arguments(
        words[1:], current, RUN_PARAMETERS, ("vmid",), KnownNames(settings), frozenset()
    )


if __name__ == "__main__":
    entry()
