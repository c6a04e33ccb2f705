"""A command whose buffered output cannot be written fails without a traceback."""

import os
import subprocess
import sys

PROGRAM = "from quorate.cli.framework.program import *; run_command_line('qm', lambda _: print('text') or 0)"


def result(fd):
    done = subprocess.run([sys.executable, "-I", "-c", PROGRAM], stdout=fd, stderr=subprocess.PIPE, text=True)
    os.close(fd)
    return done.returncode, done.stderr


def test_closed_pipe_is_silent():
    reader, writer = os.pipe()
    os.close(reader)
    assert result(writer) == (1, "")


def test_full_disk_is_named():
    assert result(os.open("/dev/full", os.O_WRONLY)) == (
        1,
        "qm: cannot write the output: No space left on device\n",
    )
