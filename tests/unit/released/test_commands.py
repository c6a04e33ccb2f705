"""Scripts written for the released version call its commands with the options that they knew."""

import gzip
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from lab.setup import ROOT
from quorate.base.settings import Settings
from quorate.cli.commands import pveam, pveceph, pvenode, pveum
from quorate.cli.commands.ha_manager import main as ha_manager
from quorate.cli.commands.pct import main as pct
from quorate.cli.commands.pve_firewall import main as pve_firewall
from quorate.cli.commands.pvecm import main as pvecm
from quorate.cli.commands.pvesm import main as pvesm
from quorate.cli.commands.pvesr import main as pvesr
from quorate.cli.commands.qm import main as qm
from quorate.cli.framework.options import collect
from tests.unit.released.releases import RELEASES

TREES = {
    module.PROGRAM: module.build_tree(Settings())
    for module in (ha_manager, pct, pve_firewall, pveam, pveceph, pvecm, pvenode, pvesm, pvesr, pveum, qm)
}
INDEXES = {
    "acmedomain": 6,
    "dev": 256,
    "hostpci": 16,
    "ide": 4,
    "ipconfig": 32,
    "link": 8,
    "mp": 256,
    "net": 32,
    "numa": 8,
    "parallel": 3,
    "sata": 6,
    "scsi": 31,
    "serial": 4,
    "unused": 256,
    "usb": 14,
    "virtio": 16,
    "virtiofs": 10,
}
"""How many options each ``--name[n]`` in the help stands for."""
ALWAYS_FAILED = {"pct remote-migrate"}
"""The releases refused these, so no script depends on leaving an option out."""


def read_help(directory):
    """Return each program's help text."""
    plain = directory / "command-help.txt"
    data = plain.read_bytes() if plain.exists() else gzip.decompress(Path(f"{plain}.gz").read_bytes())
    parts = re.split(r"^== (\S+)\n", data.decode(), flags=re.M)[1:]
    return dict(zip(parts[::2], parts[1::2], strict=True))


HELP = {commit: read_help(directory) for commit, directory in RELEASES.items()}


def commands(commit, program):
    """Name, usage and option names of each command in the help."""
    for entry in re.split(r"^USAGE: ", HELP[commit][program], flags=re.M)[1:]:
        usage, _, rest = entry.partition("\n")
        words = re.match(rf"{program} ((?:[a-z][\w-]*(?: |$))+)", usage)
        if words is None:
            continue  # the list of all commands
        names = []
        for option in re.findall(r"^  --(\S+)\s", rest, flags=re.M):
            stem = option.removesuffix("[n]")
            names += [option] if stem == option else [f"{stem}{n}" for n in range(INDEXES[stem])]
        yield words[1].strip(), usage, names


WITH_TREE = [(commit, program) for commit in HELP for program in HELP[commit] if program in TREES]
WITHOUT_TREE = [(commit, program) for commit in HELP for program in HELP[commit] if program not in TREES]
CALLS = [
    pytest.param(program, name, usage, options, id=f"{commit} {program} {name}")
    for commit, program in WITH_TREE
    for name, usage, options in commands(commit, program)
]


def test_all_commands_are_looked_at():
    assert {
        "2ca0d1c pvecm qdevice setup",
        "2ca0d1c pveum acl modify",
        "824094b pvecm create",
        "824094b pvenode task log",
        "824094b pvesm add",
        "824094b qm disk move",
        "d0239d2 ha-manager add",
        "d0239d2 pct create",
        "366af23 pvesm maintain",
        "68e9791 qm confinement enable",
    } <= {call.id for call in CALLS}


@pytest.mark.parametrize(("program", "name", "usage", "options"), CALLS)
def test_a_command_takes_its_options(program, name, usage, options):
    command = TREES[program].commands[name]
    positionals = re.findall(r"<([\w-]+)>", usage.partition(" --")[0])
    words = ["word" for _ in positionals]
    for option in options:
        words += [f"--{option}", "1"]
    given = collect(words, command.parameters, command.positionals)
    assert set(options) <= given.keys()
    needed = {each for each, parameter in command.parameters.items() if not parameter.optional}
    assert f"{program} {name}" in ALWAYS_FAILED or needed <= {*positionals, *re.findall(r"--([\w-]+)", usage)}


@pytest.mark.parametrize(("commit", "program"), WITH_TREE)
def test_abbreviations_mean_what_they_meant(commit, program):
    names = [name.split() for name, *_ in commands(commit, program)]
    for name in names:
        for position, word in enumerate(name):
            siblings = {other[position] for other in names if other[:position] == name[:position]}
            for short in (word[:length] for length in range(1, len(word))):
                if [sibling for sibling in siblings if sibling.startswith(short)] == [word]:
                    argv = [*name[:position], short, *name[position + 1 :]]
                    assert TREES[program]._match(argv)[0].name == " ".join(name), argv


@pytest.mark.parametrize(("commit", "program"), WITHOUT_TREE)
def test_other_programs_list_what_they_listed(commit, program):
    module = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"][program].split(":")[0]
    options = ["help", "--verbose"] if HELP[commit][program].startswith("USAGE: vma config") else ["--help"]
    asked = [sys.executable, "-c", f"from {module} import entry; entry()", *options]
    done = subprocess.run(asked, capture_output=True, text=True, check=False, timeout=60)
    told = done.stdout + done.stderr
    # Subcommands of argparse, pvesh and vma, and options.
    pattern = r"^ {4}([a-z]+)(?: |$)|^ +(?:pvesh|vma) ([a-z]+)|^  (?:-\w, )?(--[\w-]+)"
    then, now = (
        {word for found in re.findall(pattern, text, flags=re.M) for word in found}
        for text in (HELP[commit][program], told)
    )
    assert then <= now
