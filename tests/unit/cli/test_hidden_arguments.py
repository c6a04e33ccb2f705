"""A command's own process shows no secret to `ps`, nor to journald, which reads the same file."""

import subprocess
import sys

import pytest

PROBE = """
from quorate.cli.framework.program import run_command_line
def main(argv):
    print(open("/proc/self/cmdline").read().rstrip("\\0").split("\\0")[3:], argv)
    return 0
run_command_line("probe", main)
"""


@pytest.mark.parametrize(
    ("arguments", "shown"),
    [
        ("user add a@pve --password secret", "user add a@pve"),
        ("set 100 -cipass=secret", "set 100"),
        ("fence passwd=secret", "fence"),
        ("download https://a:secret@b", "download"),
        ("guest exec 100 login secret", "guest exec 100"),
        ("start 100", "start 100"),
    ],
)
def test_only_the_command_and_its_object_are_shown(arguments, shown):
    output = subprocess.check_output([sys.executable, "-c", PROBE, *arguments.split()], text=True, timeout=60)
    assert output == f"{shown.split()} {arguments.split()}\n"
