"""Programs written for the released version import its names, and call them as they did."""

import importlib
import inspect
import json
import subprocess
import sys
import warnings

import pytest

from quorate import released
from quorate.api.operations.all import make_router
from quorate.base.settings import Settings
from quorate.cli.commands.pvesh.main import Shell
from quorate.cli.framework.commandtree import CommandFailed
from tests.unit.released.releases import RELEASES

RELEASED = {
    commit: json.loads((directory / "python-names.json").read_text())
    for commit, directory in RELEASES.items()
}
"""Commit -> module -> name -> how it is called: parameters, ``=`` after optional ones, ``*`` before keywords.

Of a class the same for each public method, None for an attribute, and its own call under the empty name.
"""

TWO_NAMES = {"quorate.cli.pvesh.Shell: parameter 'routes' has another place"}
"""Parameters that the releases named differently; `test_pvesh_shell_accepts_...` calls them both ways."""


def load(module, name):
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        return getattr(importlib.import_module(module), name)


def unfit(then, function, *, method=False):
    """Why a call that was right is none any more; None: it still is."""
    try:
        today = list(inspect.signature(function).parameters.values())[method:]
    except (TypeError, ValueError):
        return None if then is None else "cannot be called"
    if then is None:
        return None
    kinds = {parameter.kind for parameter in today}
    if {inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD} <= kinds:
        return None
    by_name = {parameter.name: parameter for parameter in today}
    known, keyword_only = set(), False
    for position, word in enumerate(then.split()):
        name = word.strip("/=")
        if name.startswith("*"):
            keyword_only = True
            variadic = inspect.Parameter.VAR_KEYWORD if name[:2] == "**" else inspect.Parameter.VAR_POSITIONAL
            if name != "*" and variadic not in kinds:
                return f"parameter '{name}' is gone"
            continue
        if name not in by_name:
            return f"parameter '{name}' is gone"
        known.add(name)
        if word.endswith("=") and by_name[name].default is inspect.Parameter.empty:
            return f"parameter '{name}' has to be given now"
        if not keyword_only and (position >= len(today) or today[position].name != name):
            return f"parameter '{name}' has another place"
        if not keyword_only and by_name[name].kind is inspect.Parameter.KEYWORD_ONLY:
            return f"parameter '{name}' is keyword-only now"
        if by_name[name].kind is inspect.Parameter.POSITIONAL_ONLY and not word.startswith("/"):
            return f"parameter '{name}' is positional-only now"
    optional = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
    for parameter in today:
        if (
            parameter.name not in known
            and parameter.default is parameter.empty
            and parameter.kind not in optional
        ):
            return f"new parameter '{parameter.name}' has to be given"
    return None


def problems(module, name, then):
    try:
        found = load(module, name)
    except (ImportError, AttributeError) as error:
        return [f"{module}.{name}: {error}"]
    if not isinstance(then, dict):
        reason = unfit(then, found)
        return [f"{module}.{name}: {reason}"] if reason else []
    if "" not in then:  # an enumeration
        return [
            f"{module}.{name}.{member} is gone"
            for member in then["members"]
            if member not in found.__members__
        ]
    result = []
    fields = getattr(found, "__dataclass_fields__", {})
    for part, call in then.items():
        if part and not hasattr(found, part) and part not in fields:
            result.append(f"{module}.{name}.{part} is gone")
            continue
        target = getattr(found, part, None) if part else found
        static = part and not inspect.isfunction(inspect.getattr_static(found, part, None))
        reason = unfit(call, target, method=bool(part) and not static) if call is not None else None
        if reason:
            result.append(f"{module}.{name}{'.' if part else ''}{part}: {reason}")
    return result


@pytest.mark.parametrize("commit", RELEASED)
def test_offered_names_are_called_as_they_were(commit):
    broken = []
    for module, names in RELEASED[commit].items():
        load(module, "__name__")
        broken += [text for name, then in names.items() for text in problems(module, name, then)]
    assert [text for text in broken if text not in TWO_NAMES] == []


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("commit", list(RELEASES)[2:])  # the first two have no record of their constants
def test_released_constants_can_be_imported(commit):
    constants = json.loads((RELEASES[commit] / "constants.json").read_text())
    missing = [
        f"{module}.{name}"
        for module, names in constants.items()
        for name in names
        if not hasattr(importlib.import_module(module), name)
    ]
    assert missing == []


@pytest.mark.parametrize(
    ("then", "today", "reason"),
    [
        ("a b=", lambda a, b=1, c=2: None, None),
        ("a * b", lambda a, c=1, b=2: None, None),
        ("a b", lambda a, c: None, "parameter 'b' is gone"),
        ("a b", lambda b, a: None, "parameter 'a' has another place"),
        ("a b", lambda a, *, b: None, "parameter 'b' is keyword-only now"),
        ("a", lambda a, /: None, "parameter 'a' is positional-only now"),
        ("/a", lambda a, /: None, None),
        ("a=", lambda a: None, "parameter 'a' has to be given now"),
        ("a", lambda a, b: None, "new parameter 'b' has to be given"),
        ("a *rest", lambda a: None, "parameter '*rest' is gone"),
        ("a **rest", lambda a, *rest: None, "parameter '**rest' is gone"),
    ],
)
def test_incompatible_signatures_are_detected(then, today, reason):
    assert unfit(then, today) == reason


def test_pvesh_shell_accepts_a_router_or_a_factory_by_position_or_keyword(tmp_path, capsys):
    settings, router = Settings(root=tmp_path), make_router("/version")
    shells = [
        Shell(settings, router, "n1"),
        Shell(settings=settings, router=router, node="n1"),
        Shell(settings, lambda _path: router, "n1"),
        Shell(settings=settings, routes=lambda _path: router, node="n1"),
    ]
    for shell in shells:
        assert shell.run(["usage", "/version"]) == 0
        assert "pvesh get /version" in capsys.readouterr().out
        with pytest.raises(CommandFailed):  # only the given router is used
            shell.run(["usage", "/access/users"])


@pytest.mark.parametrize("module", released.MODULES)
def test_each_moved_module_leads_somewhere(module):
    with warnings.catch_warnings():  # the package of a module warns as well, once
        warnings.simplefilter("ignore")
        importlib.import_module(module.rpartition(".")[0])
    sys.modules.pop(module, None)
    with pytest.warns(DeprecationWarning, match=released.MODULES[module]):
        importlib.import_module(module)


@pytest.mark.parametrize("name", released.NAMES)
def test_each_moved_name_leads_somewhere(name):
    module, _, attribute = name.partition(":")
    new, _, today = released.NAMES[name].partition(":")
    assert load(module, attribute) is getattr(importlib.import_module(new), today)


def run(program):
    return subprocess.run(
        [sys.executable, "-W", "always", "-c", program], capture_output=True, text=True, check=False
    )


def test_an_old_name_is_the_new_thing_and_warns_where_it_is_imported():
    done = run(
        "from quorate.settings import Settings\n"
        "from quorate.cfs import Cfs\n"
        "from quorate.host import names\n"
        "from quorate.base.settings import Settings as New\n"
        "from quorate.cfs.client import Cfs as NewCfs\n"
        "import quorate.node.names\n"
        "assert Settings is New and Cfs is NewCfs\n"
        "assert quorate.node.names.__name__ == 'quorate.node.names'\n"
    )
    assert done.returncode == 0, done.stderr
    told = {line.partition(" ")[0] for line in done.stderr.splitlines() if "DeprecationWarning" in line}
    assert told == {"<string>:1:", "<string>:2:", "<string>:3:"}


def test_what_is_replaced_in_an_old_module_is_replaced_in_the_new_one():
    done = run(
        "import quorate.pidfile, quorate.base.pidfile as new\n"
        "name = next(n for n in dir(new) if not n.startswith('_'))\n"
        "setattr(quorate.pidfile, name, 'mine')\n"
        "assert getattr(new, name) == 'mine'\n"
    )
    assert done.returncode == 0, done.stderr


def test_old_modules_support_star_imports_and_mock_patches():
    done = run(
        "from unittest import mock\n"
        "from quorate.settings import *\n"
        "from quorate.node.network import *\n"
        "import quorate.base.settings as new\n"
        "with mock.patch('quorate.settings.Settings', 'mine'):\n"
        "    assert new.Settings == 'mine'\n"
        "assert new.Settings is Settings and callable(apply)\n"
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("program", ["from quorate.cfs import nothing", "from quorate.host import nothing"])
def test_an_unknown_name_is_the_usual_error(program):
    assert "ImportError: cannot import name 'nothing'" in run(program).stderr


def test_todays_names_do_not_warn():
    done = run("import quorate.cfs.client, quorate.pmxcfs.daemon.startup, quorate.cli.commands.pvecm.main")
    assert (done.returncode, done.stderr) == (0, "")
