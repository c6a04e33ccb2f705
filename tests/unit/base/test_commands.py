"""Programs on open descriptors: they read and write there, and what they complain about is in the error."""

import os
import subprocess
import sys

import pytest

from quorate.base.process.commands import COMMAND_PATH, CommandError, run_command, run_connected, start


def test_a_program_reads_and_writes_where_it_is_connected(tmp_path):
    (tmp_path / "in").write_bytes(b"\xff one\n")
    with (tmp_path / "in").open("rb") as source, (tmp_path / "out").open("wb") as target:
        run_connected(["cat"], stdin=source.fileno(), stdout=target.fileno())
    assert (tmp_path / "out").read_bytes() == b"\xff one\n"


def test_a_failure_says_what_the_program_said():
    with pytest.raises(CommandError, match=r"(?s)failed: exit code 3\nno such volume$"):
        run_connected(["sh", "-c", "echo no such volume >&2; exit 3"])
    with pytest.raises(CommandError, match="No such file or directory"):
        run_connected(["/nowhere/program"])


def test_an_environment_replaces_ours(monkeypatch, tmp_path):
    monkeypatch.setenv("SECRET", "x")
    code = "import os; print(sorted(set(os.environ) & {'SECRET', 'GIVEN'}))"
    for environment, found in ((None, "['SECRET']\n"), ({"GIVEN": "1"}, "['GIVEN']\n")):
        with (tmp_path / "out").open("w+") as target:
            run_connected([sys.executable, "-c", code], stdout=target.fileno(), environment=environment)
            os.lseek(target.fileno(), 0, os.SEEK_SET)
            assert target.read() == found


TELL = "import os; print(os.getsid(0) == os.getpid(), os.environ['PATH'], os.environ['LC_ALL'], input())"


@pytest.mark.parametrize("own_session", [False, True])
def test_a_started_program_is_talked_with(own_session):
    pipe = subprocess.PIPE
    with start([sys.executable, "-c", TELL], stdin=pipe, stdout=pipe, own_session=own_session) as program:
        assert program.poll() is None
        said, _ = program.communicate(b"hello\n", timeout=60)
    assert said.decode() == f"{own_session} {COMMAND_PATH} C.UTF-8 hello\n"


def test_a_started_program_has_none_of_our_other_descriptors():
    read, write = os.pipe()
    os.set_inheritable(write, True)
    os.set_blocking(read, False)  # an error instead of a test that waits for ever
    with start(["cat"], stdin=subprocess.PIPE) as program:
        os.close(write)
        assert os.read(read, 1) == b""
        program.kill()
    os.close(read)


def test_a_program_that_cannot_be_started():
    with pytest.raises(CommandError, match="No such file or directory") as error:
        start(["/nowhere/program"])
    assert error.value.reason == "No such file or directory"


def test_timeout_abandons_a_program_that_cannot_be_killed(monkeypatch):
    """As one that is blocked on a dead file server."""
    survivors = []
    monkeypatch.setattr(subprocess.Popen, "kill", lambda process: survivors.append(process))
    monkeypatch.setattr("quorate.base.process.commands.KILL_TIMEOUT", 0.05)
    try:
        with pytest.raises(CommandError, match="got timeout"):
            run_command(["sleep", "60"], timeout=0.05)
        assert [process.returncode for process in survivors] == [None]
    finally:
        for process in survivors:
            process.terminate()
            process.wait()
