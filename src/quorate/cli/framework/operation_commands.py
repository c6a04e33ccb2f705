"""Commands that wrap API operations and call them on this node as root@pam.

The operation defines parameters, validation and result; the program adds command names and argument order.
Slow imports are deferred until a command runs.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast

from quorate.base.dataclass import dataclass
from quorate.base.errors import raising
from quorate.base.settings import Settings
from quorate.cli.framework.commandtree import Command, CommandFailed
from quorate.cli.framework.output import OUTPUT as OUTPUT
from quorate.cli.framework.plans import DRY_RUN, dry_run_option, print_plan
from quorate.config.lines import plain_text
from quorate.schema import (
    ApiError,
    Array,
    Context,
    Null,
    Operation,
    Parameter,
    Plan,
    PropertyString,
    String,
)
from quorate.schema.plans import CONFIRM_PLAN

if TYPE_CHECKING:
    from quorate.cli.framework.grid import Style
    from quorate.cli.framework.tables import OutputFormat
    from quorate.tasks import Upid

ROOT: Final = "root@pam"
ASK: Final = "-"
"""The password value that requests a prompt."""
PASSWORDS: Final = ("password", "cipassword")


@dataclass(frozen=True)
class Entry:
    """A command and the operation that it calls. ``fixed``: parameters that the command itself means;
    ``silent``: the result is not shown; ``files``: parameters for which a file is named that has the value.

    ``fixed``: parameters set by the command; ``silent``: do not print the result; ``files``: parameters whose
    value is read from the named file. The path's ``node`` is the local node unless it is a positional.
    """

    operation: str
    positionals: tuple[str, ...] = ()
    fixed: Mapping[str, object] = field(default_factory=dict)
    silent: bool = False
    files: tuple[str, ...] = ()


def by_name(operations: Iterable[Operation]) -> dict[str, Operation]:
    """Operations as an `Entry` names them: ``GET /access/users``."""
    return {f"{operation.method} {operation.path}": operation for operation in operations}


def operation_command(
    settings: Settings, name: str, entry: Entry, operation: Operation, *, group: int = 0
) -> Command:
    """Build the command ``name``, which calls ``operation`` and prints its result or follows its task."""
    local = "{node}" in operation.path and "node" not in entry.positionals
    parameters = _offered(operation, {*entry.fixed, *(["node"] if local else [])})
    if not (entry.silent or isinstance(operation.returns, Null)):
        parameters = {**OUTPUT, **parameters}
    if operation.planned:
        parameters = {"output-format": OUTPUT["output-format"], **parameters, **dry_run_option(operation)}

    def run(params: dict[str, Any]) -> int:
        from quorate.tasks import local_node

        fixed = {**entry.fixed, **({"node": local_node()} if local else {})}
        output = {key: params.pop(key) for key in OUTPUT if key in params and key not in operation.parameters}
        for key in PASSWORDS:
            if params.get(key) == ASK:
                params[key] = new_password()
        for key in entry.files:
            if key in params and (key, params[key]) != ("encryption-key", "autogen"):
                params[key] = file_text(params[key])
        if operation.planned and params.pop(DRY_RUN, False):
            return print_plan(plan(settings, operation, {**_as_given(params, operation), **fixed}), output)
        result = call(settings, operation, {**_as_given(params, operation), **fixed})
        if (task := task_of(operation, result)) is not None:
            from quorate.cli.framework.taskoutput import follow

            return follow(task, settings, sys.stdout)
        if not entry.silent:
            show(operation, result, output)
        return 0

    return Command(
        name=name,
        group=group,
        run=run,
        positionals=entry.positionals,
        description=operation.description,
        parameters=parameters,
        new_names=_new_names(operation, entry.positionals),
    )


def with_plan(
    settings: Settings,
    command: Command,
    operation: Operation,
    complete: Callable[[dict[str, Any]], Mapping[str, object]] = dict,
) -> Command:
    """Add ``--dry-run`` and ``--confirm-plan`` to a command that passes its options on to ``operation``.

    ``complete`` adds the parameters that the command derives. An operation without a plan adds nothing.
    """
    if not operation.planned:
        return command

    def run(params: dict[str, Any]) -> int:
        if not params.pop(DRY_RUN, False):
            return command.run(params)
        given = {key: value for key, value in complete(params).items() if key in operation.parameters}
        return print_plan(plan(settings, operation, _as_given(given, operation)), {})

    added = {CONFIRM_PLAN: operation.parameters[CONFIRM_PLAN], **dry_run_option(operation)}
    return replace(command, run=run, parameters={**command.parameters, **added})


def _new_names(operation: Operation, positionals: Iterable[str]) -> frozenset[str]:
    """Return the parameters that name a new object: ``newid``, and positionals of a POST to a collection."""
    in_path = set(re.findall(r"{([\w-]+)}", operation.path))
    makes = operation.method == "POST" and in_path <= {"node"} and "target" not in positionals
    return frozenset({"newid", *(set(positionals) - in_path if makes else ())})


def call(settings: Settings, operation: Operation, values: Mapping[str, object]) -> object:
    """Run the operation and return its result as plain data. Raises CommandFailed.

    `OUTPUT` options in ``values`` are ignored.
    """
    from quorate.api.dispatch import calls
    from quorate.api.http.protocol import plain
    from quorate.api.http.results import Page
    from quorate.tasks import local_node

    context = Context(settings=settings, user=ROOT, node=local_node())
    values = {key: value for key, value in values.items() if key not in OUTPUT}
    try:
        result = calls.run_operation(operation, context, values, words=True)
    except ApiError as err:
        raise CommandFailed(refusal(err)) from err
    return plain(result.data if isinstance(result, Page) else result)


def plan(settings: Settings, operation: Operation, values: Mapping[str, object]) -> Plan:
    """Return what `call` would do. Raises CommandFailed."""
    from quorate.api.dispatch import calls
    from quorate.tasks import local_node

    context = Context(settings=settings, user=ROOT, node=local_node())
    try:
        return calls.plan_operation(operation, context, values, words=True)
    except ApiError as err:
        raise CommandFailed(refusal(err)) from err


def refusal(error: ApiError) -> str:
    """Format an API error for the command line."""
    lines = [error.message.rstrip()]
    if error.errors:
        lines[0] = f"{error.status} {lines[0]}"
    return "\n".join(
        [*lines, *(f"{name}: {text.rstrip()}" for name, text in sorted((error.errors or {}).items()))]
    )


def show(operation: Operation, result: object, output: Mapping[str, Any]) -> None:
    """Print a result in the format selected by the `OUTPUT` options."""
    from quorate.cli.framework.tables import render

    form = cast("OutputFormat", output.get("output-format", "text"))
    if result is not None:
        sys.stdout.write(render(result, operation.returns, form, style_of(output)))


def style_of(output: Mapping[str, Any]) -> Style:
    """Return the table style for standard output."""
    from quorate.cli.framework.grid import ASCII, UNICODE, Style, terminal_width

    unicode_terminal = (sys.stdout.encoding or "").lower().replace("-", "") == "utf8"
    border = None if output.get("noborder") else UNICODE if unicode_terminal else ASCII
    return Style(border=border, header=not output.get("noheader"), width=terminal_width(sys.stdout))


def new_password() -> str:
    """Ask for a new password; on a terminal twice."""
    from quorate.cli.framework.prompt import PromptError, read_password

    with raising(CommandFailed, PromptError):
        password = read_password("Enter new password: ")
        if sys.stdin.isatty() and read_password("Retype new password: ") != password:
            raise CommandFailed("the passwords do not match: nothing was changed")
    return password


def task_of(operation: Operation, data: object) -> Upid | None:
    """The task that a call started; None if it started none."""
    from quorate.tasks import Upid, UpidError

    if operation.method == "GET" or not isinstance(data, str) or not data.startswith("UPID:"):
        return None
    try:
        return Upid.parse(data)
    except UpidError:
        return None


def _offered(operation: Operation, fixed: Set[str]) -> dict[str, Parameter]:
    parameters: dict[str, Parameter] = {
        name: parameter for name, parameter in operation.parameters.items() if name not in fixed
    }
    if isinstance(password := parameters.get("password"), String):
        # The operation validates the length; here the value may be the short `ASK` placeholder.
        text = (
            f"{password.description} '{ASK}': ask for it, so that it does not show in the list of processes."
        )
        parameters["password"] = replace(password, min_length=None, description=text)
    return parameters


def file_text(name: str) -> str:
    """Return the text of a file that the user named. Raises CommandFailed."""
    try:
        text = plain_text(Path(name).read_bytes(), errors="strict")
        return re.sub(r"\r\n?", "\n", text)
    except (OSError, ValueError) as err:
        raise CommandFailed(f"unable to read '{name}': {getattr(err, 'strerror', None) or err}") from err


def _as_given(params: Mapping[str, Any], operation: Operation) -> dict[str, object]:
    """Convert lists and property strings back to text, which the operation validates again."""
    values: dict[str, object] = {}
    for key, value in params.items():
        declared = operation.parameters[key]
        if isinstance(declared, PropertyString) and isinstance(value, Mapping):
            values[key] = declared.to_text(value)
        else:
            is_text = isinstance(value, list) and not isinstance(declared, Array)
            values[key] = ",".join(value) if is_text else value
    return values
