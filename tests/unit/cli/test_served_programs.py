"""Which calls the fork server leaves to the caller's process."""

import pytest

from lab.roots.layer import read_commands
from quorate.base.settings import Settings
from quorate.cli.daemons.served_programs import load_programs
from quorate.forkserver.launcher import PROGRAMS


@pytest.fixture(scope="module")
def in_caller():
    programs = load_programs(Settings())
    return lambda name, *arguments: programs[PROGRAMS[name]].in_caller(arguments)


def test_modules_are_those_of_the_console_scripts():
    assert PROGRAMS.items() <= read_commands().items()


@pytest.mark.parametrize(
    "line", ["qm", "qm nonsense", "qm set 100 --name terminal", "pct start 100", "pvesh get /", "vzdump 100"]
)
def test_served(in_caller, line):
    assert not in_caller(*line.split())


@pytest.mark.parametrize(
    "line",
    [
        "qm term 100",
        "qm mtunnel",
        "qm guest exec 100 --pass-stdin 1 -- cat",
        "pct exec 100 -- true",
        "pct create 100 template --password",
        "qm create 100 --archive=-",
        "qmrestore - 100",
        "qm set 100 --sshkeys /dev/stdin",
        "vzdump 100 --stdout",
        "pveum passwd ann@pve",
        "pvesm export local:100/disk raw+size file",
        "ha-manager confirm-off n2",
    ],
)
def test_prompts_terminals_and_streams_stay(in_caller, line):
    assert in_caller(*line.split())
