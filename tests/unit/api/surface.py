"""Compares an operation's declaration with the original's, as recorded in ``tests/vectors/api-surface.json``.

A difference is one line, ``METHOD PATH: SUBJECT: ASPECT``. These are none: additional parameters, sub-keys,
enum values and result fields; longer texts; refusing negative numbers; an integer 0 or 1 as a boolean result.
``python -m tests.unit.api.surface [TEXT]`` prints the unexplained differences that contain TEXT.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from itertools import combinations
from pathlib import Path

from quorate.api.operations.all import all_operations
from quorate.schema import AnyValue, Array, Boolean, Integer, Number, Object, PropertyString, String
from quorate.schema.permissions import ROOT, WORLD
from tests.unit.api.surface_differences import DELIBERATE

VECTORS = Path(__file__).parents[2] / "vectors" / "api-surface.json"
ORIGINAL = {
    f"{entry['method']} {entry['path']}": entry for entry in json.loads(VECTORS.read_text())["operations"]
}

LIST_SEPARATORS = {"comma": ",", "semicolon": ";", "space": " ", "NUL": "\0"}
LIST_ELEMENTS = (
    *("100", "node1", "alice@pve", "alice@pve!token", "vm:100", "images", "192.0.2.1", "192.0.2.0/24"),
    *("alice@example.org", "local:local", "Sys.Audit", "cores", "comment", "scsi0", "mon", "10"),
)
"""A list parameter is probed with the first of these that it accepts as its only element."""

MAX_GRANTS = 3
"""Permission gates are compared for callers with up to this many grants, and for one with all."""


def all_differences(operations=None) -> dict[str, str]:
    """Map each difference of the operations that the original also has to its details."""
    by_shape = {_shape(key): key for key in ORIGINAL}
    found = {}
    for operation in all_operations() if operations is None else operations:
        key = by_shape.get(_shape(f"{operation.method} {operation.path}"))
        if key is not None:
            found |= {f"{key}: {what}": detail for what, detail in differences(operation, ORIGINAL[key])}
    return found


def differences(operation, original) -> Iterator[tuple[str, str]]:
    """Yield ``SUBJECT: ASPECT`` and details for each difference of one operation."""
    in_path = re.findall(r"{([\w-]+)}", original["path"])
    parameters = {
        name: {**value, "optional": 0} if name in in_path else value
        for name, value in original["parameters"].items()
    }
    yield from _compare_members("", operation.parameters, parameters)
    yield from _compare_result("result", operation.returns, original["result"])
    yield from _compare_gates(operation, original)
    if operation.allow_token != bool(original.get("token", 1)):
        yield "permission: tokens", f"allow_token is {operation.allow_token}"


def _shape(key: str) -> str:
    return re.sub(r"{[^}]*}", "{}", key)


# -- parameters -----------------------------------------------------------------------------------------


def _compare_members(prefix, ours, theirs) -> Iterator[tuple[str, str]]:
    """Compare the parameters of an operation, or the sub-keys of a property string."""
    known = set()
    for name, value in theirs.items():
        indexed = name.endswith("[n]")
        names = [f"{name[:-3]}{index}" for index in range(value.get("count", 1))] if indexed else [name]
        known.update(names)
        if missing := [member for member in names if member not in ours]:
            yield f"{prefix}{name}: missing", ", ".join(missing[:3]) if indexed else ""
        if "alias" not in value:
            for declared in {id(ours[member]): ours[member] for member in names if member in ours}.values():
                yield from _compare_value(prefix + name, declared, value)
    for name, declared in ours.items():
        if name not in known and not declared.optional:
            yield f"{prefix}{name}: required", "the original does not have it"


def _compare_value(subject, ours, theirs) -> Iterator[tuple[str, str]]:
    if theirs.get("optional") and not ours.optional:
        yield f"{subject}: required", "optional in the original"
    if ours.unsupported is not None:
        return
    if "oneOf" in theirs:
        for alternative in theirs["oneOf"]:
            yield from _compare_value(subject, ours, alternative)
        return
    kind = theirs.get("type", "string")
    if ours.type_name != kind and not (theirs.get("format") == "pve-vmid" and _is_vmid(ours)):
        yield f"{subject}: type", f"{ours.type_name}, not {kind}"
        return
    if "keys" in theirs:
        yield from _compare_keys(subject, ours, theirs)
    elif isinstance(ours, Array) and "items" in theirs:
        yield from _compare_value(f"{subject}[]", ours.items, theirs["items"])
    elif isinstance(ours, Integer | Number):
        for bound in ("minimum", "maximum"):
            same = (_number(theirs[bound]),) if bound in theirs else (None, 0)
            if getattr(ours, bound) not in same and not _is_vmid(ours):
                yield f"{subject}: {bound}", f"{getattr(ours, bound)}, not {theirs.get(bound)}"
    elif isinstance(ours, String):
        yield from _compare_string(subject, ours, theirs)
    if None not in (ours.default, theirs.get("default")) and not _same(ours, theirs["default"]):
        yield f"{subject}: default", f"{ours.default}, not {theirs['default']}"


def _compare_keys(subject, ours, theirs) -> Iterator[tuple[str, str]]:
    if not isinstance(ours, PropertyString):
        yield f"{subject}: sub-keys", f"not a PropertyString with {', '.join(theirs['keys'])}"
        return
    for what, details in _compare_members(f"{subject}.", ours.keys, theirs["keys"]):
        # Beside a format, the vectors have "string" for sub-keys of unknown type.
        if not ("format" in theirs and what.endswith(": type") and details.endswith("not string")):
            yield what, details
    default_key = next((key for key, value in theirs["keys"].items() if value.get("default_key")), None)
    if default_key not in (None, ours.default_key):
        yield f"{subject}: default key", f"{ours.default_key}, not {default_key}"


def _compare_string(subject, ours, theirs) -> Iterator[tuple[str, str]]:
    if "enum" in theirs:
        declared = ours.unsupported_values
        if refused := [word for word in theirs["enum"] if word not in declared and not _accepts(ours, word)]:
            yield f"{subject}: enum", f"refuses {', '.join(refused)}"
        if _accepts(ours, "bogus"):
            yield f"{subject}: unchecked", f"accepts more than {', '.join(theirs['enum'])}"
    longest = theirs.get("maxLength")
    if longest is not None and ours.max_length is not None and ours.max_length < longest:
        yield f"{subject}: maxLength", f"{ours.max_length}, not {longest}"
    if (ours.min_length or 0) > max(theirs.get("minLength", 0), 1):
        yield f"{subject}: minLength", f"{ours.min_length}, not {theirs.get('minLength')}"
    if str(theirs.get("format")).endswith("-list"):
        yield from _compare_separators(subject, ours)


def _compare_separators(subject, ours) -> Iterator[tuple[str, str]]:
    element = next((element for element in LIST_ELEMENTS if _accepts(ours, element)), None)
    if element is None:
        yield f"{subject}: list", "accepts none of LIST_ELEMENTS"
        return
    names = ("semicolon", "space") if "." in subject else LIST_SEPARATORS  # commas separate sub-keys
    refused = [name for name in names if not _accepts(ours, element + LIST_SEPARATORS[name] + element)]
    if refused:
        yield f"{subject}: list", f"not separated by {', '.join(refused)}"


def _accepts(declared, text: str) -> bool:
    return declared.check("", text)[1] is None


def _is_vmid(declared) -> bool:
    """Whether it takes the VMIDs of the original, as number and as text."""
    valid, invalid = (100, "100", 999_999_999), (99, 1_000_000_000, "x")
    return all(_accepts(declared, vmid) for vmid in valid) and not any(_accepts(declared, v) for v in invalid)


def _number(bound):
    return float(bound) if isinstance(bound, str) else bound


def _same(declared, default) -> bool:
    if isinstance(declared, Boolean | Integer | Number):
        return declared.check("", default, words=True)[0] == declared.default
    return str(default) == str(declared.default)


# -- results --------------------------------------------------------------------------------------------


def _compare_result(subject, ours, theirs) -> Iterator[tuple[str, str]]:
    """Compare types, and look for the fields that the original always returns."""
    kind = theirs.get("type", "any")
    if kind in ("any", "null") or isinstance(ours, AnyValue):
        return
    if ours.type_name != kind and not (isinstance(ours, Integer) and kind in ("number", "boolean")):
        yield f"{subject}: type", f"{ours.type_name}, not {kind}"
    elif isinstance(ours, Array) and "items" in theirs:
        yield from _compare_result(f"{subject}[]", ours.items, theirs["items"])
    elif isinstance(ours, Object):
        for name, field in theirs.get("fields", {}).items():
            declared = ours.properties.get(name.replace("[n]", "0"))
            if declared is not None:
                yield from _compare_result(f"{subject}.{name}", declared, field)
            elif not field.get("optional") and ours.additional is None:
                yield f"{subject}.{name}: missing", field.get("type", "")


# -- permissions ----------------------------------------------------------------------------------------

CALLER = "caller@pve"
GROUP = "staff"


class _Caller:
    """Holds exactly the given (path, privilege) grants, and records which ones a rule looks for."""

    user = CALLER

    def __init__(self, grants, queried) -> None:
        self._grants, self._queried = grants, queried

    def may(self, path, *privileges) -> bool:
        wanted = {(path, privilege) for privilege in privileges}
        self._queried |= wanted
        return not wanted.isdisjoint(self._grants)

    def groups_of(self, userid):
        return [GROUP]


def _compare_gates(operation, original) -> Iterator[tuple[str, str]]:
    """Run both gates for callers with every small set of the privileges that either of them looks for."""
    permission = original.get("permission", {"user": ROOT})
    if (operation.permission is WORLD) != (permission.get("user") == "world"):
        yield "permission: login", f"{operation.permission.text()}, not {permission}"
        return
    placeholders = re.findall(r"{([\w-]+)}", original["path"] + json.dumps(permission))
    required = [name for name, declared in operation.parameters.items() if not declared.optional]
    values = {name: name.upper() for name in [*placeholders, *required]}
    values["command"] = "help"  # the monitor's gate also checks the command
    found = {}
    for userid in (CALLER, "other@pve"):
        values["userid"] = userid
        queried, tried = set(), set()
        while untried := [grants for grants in _grant_sets(queried) if grants not in tried]:
            for grants in untried:
                tried.add(grants)
                caller = _Caller(grants, queried)
                ours = operation.permission.refusal(caller, values) is None
                if ours != _admits(permission, caller, values):
                    example = f"{userid} with {sorted(grants)}; the original has {json.dumps(permission)}"
                    found.setdefault(f"permission: {'wider' if ours else 'narrower'}", example)
    yield from found.items()


def _grant_sets(grants) -> list[frozenset]:
    small = (combinations(sorted(grants), size) for size in range(MAX_GRANTS + 1))
    return [*(frozenset(subset) for subsets in small for subset in subsets), frozenset(grants)]


def _admits(permission, caller, values) -> bool:
    if permission.get("user") in ("all", "world"):
        return True
    return "check" in permission and _evaluate(permission["check"], caller, values)


def _evaluate(check, caller, values) -> bool:
    """Evaluate a permission expression of the original (pvecm 6.4)."""
    match check:
        case ["and", *parts]:
            return all(_evaluate(part, caller, values) for part in parts)
        case ["or", *parts]:
            return any(_evaluate(part, caller, values) for part in parts)
        case ["perm", template, privileges, *options]:
            held = [caller.may(_fill(template, values), privilege) for privilege in privileges]
            return any(held) if "any" in options else all(held)
        case ["perm-modify", template]:
            return caller.may(_fill(template, values), "Permissions.Modify")
        case ["userid-param", "self"]:
            return values["userid"] == caller.user
        case ["userid-param", privilege]:
            return caller.may(f"/access/realm/{values['userid'].rpartition('@')[2]}", privilege)
        case ["userid-group", privileges, *options]:
            paths = ["/access/groups"] + ([] if "create" in options else [f"/access/groups/{GROUP}"])
            return any(caller.may(path, *privileges) for path in paths)
    raise ValueError(f"unknown permission expression {check}")


def _fill(template: str, values) -> str:
    return re.sub(r"{([\w-]+)}", lambda match: values[match[1]], template)


if __name__ == "__main__":
    for difference, details in all_differences().items():
        if difference not in DELIBERATE and all(text in difference for text in sys.argv[1:]):
            print(f"{difference}  [{details}]" if details else difference)
