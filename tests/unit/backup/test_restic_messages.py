"""What restic only warns of, or reports misleadingly; and that only a lack of progress is a timeout."""

import json
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from quorate.storage.backends.restic import process
from quorate.storage.backends.restic.process import Call, ResticError

QUESTION = "Is there a repository at the following location?"


@pytest.fixture
def run(tmp_path):
    """Run a shell script in place of restic."""
    (tmp_path / "id/snapshots/00").mkdir(parents=True)
    connection = SimpleNamespace(storage="repo", options=list, environment=dict, cache=tmp_path)

    def execute(script, command="snapshots", **options):
        def launch(_argv, _environment, stdio):
            return process._launch(["sh", "-c", script], {"TMPDIR": str(tmp_path)}, stdio)

        return process.execute(connection, Call("test", [command], **options), "n1", launch)

    return execute


def test_query_times_out_only_without_progress(run):
    fetch = "for n in a b c d e f g h i j k l; do : > $TMPDIR/id/snapshots/00/$n; sleep 0.2; done; echo []"
    assert json.loads(run(fetch, timeout=0.9)) == []
    with pytest.raises(ResticError, match="did not respond"):
        run("exec sleep 60", timeout=0.1)


@pytest.mark.parametrize("command", ["backup", "prune", "restore"])
def test_only_a_reader_continues_without_its_lock(run, command):
    with nullcontext() if command == "restore" else pytest.raises(ResticError, match="renew its lock"):
        run("echo unable to refresh lock: EOF >&2", command)


@pytest.mark.parametrize(
    ("reason", "is_missing", "advice"),
    [
        ("stat /r/config: no such file or directory", True, "missing"),
        ("<config/> does not exist", True, "missing"),
        ("Stat: The specified key does not exist.", True, "missing"),
        ("unexpected HTTP response (401): 401 Unauthorized", False, "access is denied"),
        ("Stat: The Access Key Id you provided does not exist in our records.", False, "access is denied"),
        ("Lstat: permission denied", False, "access is denied"),
        ("connect: connection refused", False, "unreachable"),
    ],
)
def test_repository_is_missing_only_if_the_server_reports_that(run, reason, is_missing, advice):
    with pytest.raises(ResticError, match=advice) as error:
        run(f"echo 'Fatal: unable to open config file: {reason}\n{QUESTION}' >&2; exit 1")
    assert error.value.is_missing == is_missing


def test_full_repository_names_the_way_out(run):
    with pytest.raises(ResticError, match=r"pvesm free.*pvesm maintain repo"):
        run("echo 'Save(<lock/1>) failed: no space left on device' >&2; exit 1")


@pytest.mark.parametrize(
    ("request_", "reason", "advice"),
    [
        ("Stat(<config/>)", "Stat: The request signature we calculated does not match", "access is denied"),
        ("Save(<lock/d3bc5c66b9>)", "client.PutObject: Internal Error", "cannot be written"),
        ("Stat(<config/>)", "connect: connection refused", "missing or unreachable"),
    ],
)
def test_query_that_keeps_retrying_reports_the_cause(run, request_, reason, advice):
    with pytest.raises(ResticError, match=advice):
        run(f"echo '{request_} returned error, retrying after 1s: {reason}' >&2;" * 3, timeout=60)
