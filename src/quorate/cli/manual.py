"""Writes man pages and completions of commands: ``python -m quorate.cli.manual DIRECTORY NAME=MODULE...``

Both say what the commands' own help says, which comes from their declarations.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Final

from quorate import __version__
from quorate.base.process.commands import run_command
from quorate.base.settings import Settings
from quorate.cli.framework.commandtree import CommandTree
from quorate.cli.framework.options import CONTINUED

SECTION: Final = "8"
_HELP_SECONDS: Final = 60.0
_COLUMNS: Final = 73
"""Of 80, without the indentation of a page."""

_BASH_ASKS: Final = """\
_quorate_{name}() {{
    local head=${{COMP_LINE:0:COMP_POINT}} breaks=${{COMP_WORDBREAKS//[^=:]}}
    head=${{head##*[[:space:]]}}
    mapfile -t COMPREPLY < <(COMP_LINE=$COMP_LINE COMP_POINT=$COMP_POINT {name} bashcomplete 2>/dev/null)
    # What stands before the last = or : is no part of the word that bash replaces
    [[ -z $breaks ]] || COMPREPLY=("${{COMPREPLY[@]#"${{head%"${{head##*[$breaks]}}"}}"}}")
    [[ ${{COMPREPLY-}} != *[/=] ]] || compopt -o nospace
}}
complete -o default -F _quorate_{name} {name}
"""
_BASH_WORDS: Final = "complete -o default -W '{words}' {name}\n"
_ZSH_ASKS: Final = """\
#compdef {name}
local -a found
found=("${{(@f)$(COMP_LINE="${{(j: :)words[1,CURRENT-1]}} $PREFIX" {name} bashcomplete 2>/dev/null)}}")
if (( $#found )) && [[ -n $found[1] ]]; then
    compadd -S '' -- ${{(M)found:#*[/=]}}
    compadd -- ${{found:#*[/=]}}
else
    _files
fi
"""
_ZSH_WORDS: Final = """\
#compdef {name}
compadd -- {words} || _files
"""


def files(name: str, module: str) -> dict[str, str]:
    """What belongs to one command: path below /usr/share -> content."""
    program = import_module(module)
    told = full_help(name, module)
    completes = hasattr(program, "build_tree") or hasattr(program, "COMPLETES")
    words = "" if completes else " ".join(offered_words(name, told))
    bash, zsh = (_BASH_ASKS, _ZSH_ASKS) if completes else (_BASH_WORDS, _ZSH_WORDS)
    return {
        f"man/man{SECTION}/{name}.{SECTION}": man_page(name, summary(name, program.__doc__ or ""), told),
        f"bash-completion/completions/{name}": bash.format(name=name, words=words),
        f"zsh/vendor-completions/_{name}": zsh.format(name=name, words=words),
    }


def full_help(name: str, module: str) -> str:
    """Return the help of a program and of all its subcommands."""
    program = import_module(module)
    if hasattr(program, "build_tree"):
        tree: CommandTree = program.build_tree(Settings())
        return tree.help([], verbose=True)
    text = _help_of(name, module)
    choices = re.search(r"\{([\w,-]+)\}\s+\.\.\.", text)  # how argparse shows subcommands
    subcommands = choices[1].split(",") if choices else []
    return "\n".join([text, *(_help_of(name, module, subcommand) for subcommand in subcommands)])


def summary(name: str, docstring: str) -> str:
    """One line about the command, from the head of its module: "``NAME ...``: what it does"."""
    found = re.match(rf"``{re.escape(name)}\b[^`]*``: (.*?)(?:\.\s|\.?$)", " ".join(docstring.split()))
    if found is None:
        raise ValueError(f"the module of '{name}' does not begin with '``{name}``: ' and what it does")
    return re.sub(r" \([a-z]+ [\d.]+( to [\d.]+)?\)", "", found[1])


def man_page(name: str, what: str, told: str) -> str:
    """The help as a manual page: every ``USAGE:`` begins a part."""
    has_parameters = "\n\t" in told
    lines = [
        f'.TH {name.upper()} {SECTION} "" "quorate {__version__}"',
        ".SH NAME",
        f"{_escape(name)} \\- {_escape(what)}",
        ".SH DESCRIPTION",
        *(_filled(told) if has_parameters else _as_it_is(told)),
    ]
    return "\n".join([*lines, ""])


def _filled(told: str) -> Iterator[str]:
    """Parameters of a command tree with their descriptions, as wide as the reader's terminal."""
    for line in told.replace(f"\n{CONTINUED}", " ").splitlines():
        parameter = re.match(r"  (--[\w-]+(?:\[n\])?|<[\w-]+>) +(\S.*)", line)
        if usage := _usage(line):
            yield usage
        elif parameter:
            yield from (".TP", f"\\fB{_escape(parameter[1])}\\fR {_escape(parameter[2])}")
        elif line:
            if line.startswith("  Exit status: "):
                yield ".PP"
            yield _escape(line.strip())


def _as_it_is(told: str) -> Iterator[str]:
    yield ".nf"
    for line in told.splitlines():
        yield from (".fi", usage, ".nf") if (usage := _usage(line)) else (_escape(line),)
    yield ".fi"


def _usage(line: str) -> str | None:
    found = re.match(r"usage: *(\S.*)", line, re.IGNORECASE)
    return f'.SS "{_escape(found[1])}"' if found else None


def offered_words(name: str, told: str) -> list[str]:
    """Options and first words that a command's help names."""
    choices = [word for group in re.findall(r"\{([\w,-]+)\}", told) for word in group.split(",")]
    commands = re.findall(rf"^ +{re.escape(name)} ([a-z]+)", told, re.MULTILINE)
    return sorted({*choices, *commands, *re.findall(r"(?<![\w-])--[a-z][a-z-]+", told)})


def _help_of(name: str, module: str, *subcommand: str) -> str:
    """What the command prints with --help, whatever its exit status."""
    argv = [name, *subcommand, "--help"]
    code = f"import os, sys; os.environ['COLUMNS'] = '{_COLUMNS}'; sys.argv = {argv!r}"
    code += f"; from {module} import entry; entry()"
    done = run_command([sys.executable, "-c", code], timeout=_HELP_SECONDS, check=False)
    told = done.stdout or done.stderr
    return "".join(line for line in told.splitlines(keepends=True) if not line.startswith("ERROR:"))


def _escape(text: str) -> str:
    text = text.replace("\\", "\\e").replace("-", "\\-").replace('"', "\\(dq")
    return f"\\&{text}" if text.startswith((".", "'")) else text


def main() -> None:
    directory = Path(sys.argv[1])
    for pair in sys.argv[2:]:
        name, _, module = pair.partition("=")
        for path, content in files(name, module).items():
            (directory / path).parent.mkdir(parents=True, exist_ok=True)
            (directory / path).write_text(content, encoding="utf-8")


if __name__ == "__main__":
    main()
