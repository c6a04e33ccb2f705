"""Man pages and completions say what the commands' help says."""

from __future__ import annotations

import ast
import inspect
from importlib import import_module

import pytest

from lab.roots.layer import ROOT, read_commands
from quorate.cli.commands import vma
from quorate.cli.manual import files, man_page, offered_words, summary


def test_a_page_has_every_command_of_the_program() -> None:
    made = files("pvecm", "quorate.cli.commands.pvecm.main")
    page = made["man/man8/pvecm.8"]
    assert '\n.SS "pvecm create <clustername> [OPTIONS]"\n' in page
    assert "\n.TP\n\\fB\\-\\-nodeid\\fR <integer>" in page
    assert "\n.PP\nExit status: 0 OK, no known trouble; 1 WARNING" in page
    assert "pvecm bashcomplete" in made["bash-completion/completions/pvecm"]
    assert made["zsh/vendor-completions/_pvecm"].startswith("#compdef pvecm\n")


def test_qm_has_its_full_page_and_completion_although_it_loads_commands_lazily() -> None:
    made = files("qm", read_commands()["qm"])
    assert '\n.SS "qm migrate ' in made["man/man8/qm.8"]
    assert "qm bashcomplete" in made["bash-completion/completions/qm"]


def test_vma_answers_the_completion_that_is_installed_for_it(monkeypatch, capsys):
    assert "vma bashcomplete" in files("vma", vma.__name__)["bash-completion/completions/vma"]
    monkeypatch.setenv("COMP_LINE", "vma ex")
    monkeypatch.setenv("COMP_POINT", "6")
    assert vma.main(["bashcomplete"]) == 0
    assert capsys.readouterr().out.split() == ["extract"]


def test_a_program_without_commands_offers_its_options() -> None:
    made = files("pmxcfs", "quorate.cli.daemons.pmxcfs")
    assert "'--debug --foreground --help --local'" in made["bash-completion/completions/pmxcfs"]


@pytest.mark.parametrize(("name", "module"), read_commands().items())
def test_every_commands_module_says_what_it_does(name: str, module: str) -> None:
    source = (ROOT / "src" / f"{module.replace('.', '/')}.py").read_text()
    assert summary(name, ast.get_docstring(ast.parse(source)) or "")


def test_every_command_tree_is_built_as_the_package_does_it():
    for module in read_commands().values():
        if build_tree := getattr(import_module(module), "build_tree", None):
            assert len(inspect.signature(build_tree).parameters) == 1, module


def test_text_stays_text() -> None:
    page = man_page("x", "does -this-", "Usage: x [--all]\n.hidden\n'quoted' \\d \"y\"\n")
    assert "x \\- does \\-this\\-\n" in page
    assert "\n\\&.hidden\n\\&'quoted' \\ed \\(dqy\\(dq\n" in page


def test_words_come_from_the_help() -> None:
    told = "usage: x [-h] {start,stop} ...\n  --full-name N  a--b\n       x get <path>\n"
    assert offered_words("x", told) == ["--full-name", "get", "start", "stop"]
