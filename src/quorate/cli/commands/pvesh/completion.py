"""Shell completion for ``pvesh``: API paths, including the names of existing objects, then options."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quorate.api.dispatch.router import Place, Router, parts_of
from quorate.cli.framework.completion import complete_arguments, split_at_cursor, values
from quorate.cli.framework.known_names import KnownNames
from quorate.schema import Parameters


def completions(
    line: str,
    point: int,
    *,
    router: Router,
    known: KnownNames,
    commands: Mapping[str, str | None],
    options: Parameters,
) -> list[str]:
    """Return the completions at the cursor.

    ``commands`` maps each command to its HTTP method; ``options`` are accepted by every call.
    """
    words, current = split_at_cursor(line, point)
    arguments = words[1:]
    if not arguments:
        return sorted(command for command in commands if command.startswith(current))
    command, *rest = arguments
    if command not in commands or command == "help":
        return []
    if not rest:
        return _paths(router, known, current, commands[command])
    method = commands[command]
    place = router.place(rest[0])
    operation = place.operations.get(method) if place is not None and method is not None else None
    if operation is None:
        return []
    declared = {
        **options,
        **{name: each for name, each in operation.parameters.items() if f"{{{name}}}" not in operation.path},
    }
    return complete_arguments(rest[1:], current, declared, (), known)


def _paths(router: Router, known: KnownNames, current: str, method: str | None) -> list[str]:
    """Complete an API path. Paths that have children end in a slash."""
    before, _, last = current.rpartition("/")
    place = router.place(before)
    if place is None:
        return []
    found = []
    for name in sorted({*place.names, *_existing(router, known, place, parts_of(before))}):
        below = router.place(f"{before}/{name}")
        if below is None or not name.startswith(last):
            continue
        if below.has_children:
            found.append(f"{before}/{name}/")
        elif method is None or method in below.operations:
            found.append(f"{before}/{name}")
    return found


def _existing(router: Router, known: KnownNames, place: Place, above: Sequence[str]) -> list[str]:
    """Return the known values of the placeholder below a path."""
    if place.placeholder is None:
        return []
    if place.placeholder == "vmid" and "node" in place.parameters:
        return known.guests(place.parameters["node"], above[-1])
    declared = (operation.parameters.get(place.placeholder) for operation in router.operations)
    parameter = next((each for each in declared if each is not None), None)
    return [] if parameter is None else values(parameter, "", known)
