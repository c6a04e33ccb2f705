"""The guest agent's API operations and ``qm guest``, against a real qemu-ga in a sandbox."""

from __future__ import annotations

import base64
import io
import json
import logging
import tempfile
from pathlib import Path

import pytest

from lab.waiting import wait_for
from quorate.api.pvedaemon.executor import MAX_MESSAGE
from quorate.base.settings import Settings
from quorate.cli.commands.qm import main as qm_program
from quorate.guests.qemu.agent import guest_agent
from quorate.guests.qemu.run.runtime import RuntimeFiles
from quorate.schema import ApiError
from tests.real.vms.support_agent import sandboxed_agent
from tests.support.guests.agent_vm import running_vm
from tests.unit.api.cluster_world import Api

pytestmark = pytest.mark.real

AGENT = "/nodes/n1/qemu/100/agent"
MIB = 1 << 20


@pytest.fixture
def api(monkeypatch):
    with tempfile.TemporaryDirectory(prefix="quorate-") as directory:
        yield Api(running_vm(Settings(root=Path(directory)), monkeypatch))


@pytest.fixture(autouse=True)
def guest(api):
    with sandboxed_agent(RuntimeFiles(api.settings, 100).agent) as root:
        yield root


@pytest.fixture
def qm(api, monkeypatch, capsys):
    def run(*argv, stdin=b"", status=0):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin)))
        assert qm_program.main(argv, api.settings) == status
        return capsys.readouterr()

    return run


def run(api, *command, **parameters):
    pid = api("POST", f"{AGENT}/exec", command=list(command), **parameters)["pid"]

    def final_status():
        status = api("GET", f"{AGENT}/exec-status", pid=pid)
        return status if status["exited"] else None

    return wait_for(final_status, timeout=60, what="the program to exit")


def test_queries_return_the_guests_own_values(api):
    assert api("POST", f"{AGENT}/ping") == {"result": {}}
    assert api("GET", f"{AGENT}/get-host-name") == {"result": {"host-name": "sandbox"}}
    assert api("POST", AGENT, command="get-osinfo")["result"]["id"] == "sandbox"
    assert api("POST", f"{AGENT}/fsfreeze-status") == {"result": "thawed"}
    loopback = api("GET", f"{AGENT}/network-get-interfaces")["result"][0]
    assert loopback["ip-addresses"][0]["ip-address"] == "127.0.0.1"


def test_exec_passes_arguments_and_input_and_returns_both_streams(api):
    script = 'cat; printf %s "$1" >&2; exit 3'
    status = run(api, "sh", "-c", script, "sh", "a, $b\n", **{"input-data": "grün\n"})
    assert (status["exitcode"], status["err-data"]) == (3, "a, $b\n")
    assert status["out-data"].encode("latin-1").decode() == "grün\n"
    assert run(api, "true", **{"input-data": ""}) == {"exited": 1, "exitcode": 0}
    assert run(api, "sh", "-c", "kill -9 $$") == {"exited": 1, "signal": 9}


def test_exec_errors_name_the_cause(api):
    with pytest.raises(ApiError, match=r"refused 'exec': .*No such file"):
        run(api, "/missing")
    with pytest.raises(ApiError, match=r"refused 'exec-status': .*(pid|PID)"):
        api("GET", f"{AGENT}/exec-status", pid=999)


@pytest.mark.long
def test_largest_output_and_file_fit_into_a_message_of_pvedaemon(api):
    status = run(api, "sh", "-c", "yes 1234567 | head -c 17M; head -c 17M /dev/zero >&2")
    assert (len(status["out-data"]), status["out-truncated"], status["err-truncated"]) == (16 * MIB, 1, 1)
    zeros = api("GET", f"{AGENT}/file-read", file="/dev/zero")
    assert zeros["truncated"]
    assert zeros["bytes-read"] == len(zeros["content"]) >= 10 * MIB
    assert max(len(json.dumps(result)) for result in (status, zeros)) < MAX_MESSAGE


def test_file_write_stores_text_or_base64(api, guest):
    api("POST", f"{AGENT}/file-write", file="/tmp/a", content="grün\r\n")
    assert (guest / "tmp/a").read_bytes() == "grün\r\n".encode()
    wrapped = base64.encodebytes(bytes(range(256))).decode()
    api("POST", f"{AGENT}/file-write", file="/tmp/a", content=wrapped, encode=0)
    with pytest.raises(ApiError) as error:
        api("POST", f"{AGENT}/file-write", file="/tmp/a", content="not Base64!", encode=0)
    assert error.value.status == 400
    assert (guest / "tmp/a").read_bytes() == bytes(range(256))
    api("POST", f"{AGENT}/file-write", file="/tmp/a", content="")
    assert (guest / "tmp/a").read_bytes() == b""


def test_file_write_to_a_full_disk_fails(api):
    with pytest.raises(ApiError, match="No space left"):
        api("POST", f"{AGENT}/file-write", file="/dev/full", content="x")


def test_file_read_returns_a_range_and_reports_a_remainder(api, guest, monkeypatch):
    monkeypatch.setattr(guest_agent, "CHUNK_BYTES", 100)
    data = bytes(range(256))
    (guest / "tmp/a").write_bytes(data)

    def read(**parameters):
        result = api("GET", f"{AGENT}/file-read", file="/tmp/a", **parameters)
        return result["content"].encode("latin-1"), result.get("truncated")

    assert read() == read(count=256) == (data, None)
    assert read(count=255) == (data[:255], 1)
    assert read(offset=250, decode=0) == (base64.b64encode(data[250:]), None)
    assert read(offset=300) == (b"", None)


def test_file_is_closed_after_a_failed_read(api):
    with pytest.raises(ApiError, match="Is a directory"):
        api("GET", f"{AGENT}/file-read", file="/tmp")
    with guest_agent.AgentChannel(api.settings, 100) as agent:
        handle = agent.execute("guest-file-open", {"path": "/etc/passwd"})
        with pytest.raises(guest_agent.AgentError, match="has not been found"):
            agent.execute("guest-file-close", {"handle": handle - 1})


def test_password_is_set_and_appears_in_no_message(api, guest, qm, caplog):
    caplog.set_level(logging.DEBUG)
    api("POST", f"{AGENT}/set-user-password", username="alice", password="top secret")
    assert "alice:$6$" in (guest / "etc/shadow").read_text()
    output = qm("guest", "passwd", "100", "alice", "--crypted", stdin=b"$5$salt$hash\n")
    assert "alice:$5$salt$hash:" in (guest / "etc/shadow").read_text()
    with pytest.raises(ApiError, match="refused 'set-user-password'") as error:
        api("POST", f"{AGENT}/set-user-password", username="mallory", password="top secret")
    for secret in ("top secret", base64.b64encode(b"top secret").decode(), "$hash"):
        assert secret not in f"{error.value.message}{caplog.text}{output}"
    assert "5 to 1024" in qm("guest", "passwd", "100", "alice", stdin=b"abc\n", status=255).err


def test_shutdown_reports_failure_and_success(api, guest):
    with pytest.raises(ApiError, match="refused 'shutdown'"):
        api("POST", f"{AGENT}/shutdown")
    (guest / "sbin/shutdown").write_text('#!/bin/sh\necho "$@" > /tmp/shutdown\n')
    (guest / "sbin/shutdown").chmod(0o755)
    assert api("POST", f"{AGENT}/shutdown") == {"result": {}}
    assert "-P" in (guest / "tmp/shutdown").read_text()


def test_disabled_command_is_refused_with_the_agents_reason(api):
    with pytest.raises(ApiError, match=r"refused 'suspend-ram': .*disabled"):
        api("POST", f"{AGENT}/suspend-ram")


def test_qm_guest_cmd_and_qm_agent_print_results_that_are_not_empty(qm):
    assert qm("agent", "100", "ping").out == ""
    assert qm("guest", "cmd", "100", "get-host-name").out == '{\n   "host-name" : "sandbox"\n}\n'


def test_qm_guest_exec_waits_and_passes_standard_input(qm):
    text = "grün \x1b[2J\x9b"
    output = qm("guest", "exec", "100", "--pass-stdin", "--", "cat", "-u", stdin=text.encode()).out
    assert json.loads(output) == {"exited": 1, "exitcode": 0, "out-data": text, "out-truncated": 0}
    assert output.replace("\n", "").isprintable()
    too_long = qm("guest", "exec", "100", "--pass-stdin", "1", "cat", stdin=bytes(MIB + 1), status=255)
    assert "was not started" in too_long.err
    assert "no program given" in qm("guest", "exec", "100", status=255).err


@pytest.mark.parametrize("option", ["--synchronous=0", "--timeout=1"])
def test_qm_guest_exec_returns_the_pid_of_a_running_program(qm, option):
    output = qm("guest", "exec", "100", option, "--", "sleep", "600")
    assert ("timeout reached" in output.err) == (option == "--timeout=1")
    pid = json.loads(output.out)["pid"]
    assert json.loads(qm("guest", "exec-status", "100", str(pid)).out) == {"exited": 0}
