"""A command in the fork server behaves like one in the caller's process.

The served program is the standard library's ``timeit``, which runs the code in its arguments, and which the
client can also find when it falls back.
"""

import os
import pty
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from lab import wait_for
from quorate.base.process.waiting import wait_for_end
from quorate.forkserver import client

SERVER = """
import pathlib, sys, timeit
from quorate.forkserver.command import Program
from quorate.forkserver.server import ForkServer
sys.served = True
program = Program("probe", timeit.main, lambda arguments: "in_caller" in arguments[0].replace("exec_in", ""))
ForkServer(pathlib.Path(sys.argv[1]), {"timeit": program}).start()
print("ready", flush=True)
sys.stdin.read()
"""
WHERE = "print(hasattr(sys, 'served'))"
WAITING = "assert sys.served; print(os.getpid(), flush=True); sys.stdin.readline()"
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}


class Server:
    def __init__(self, path, parent):
        self.path, self.parent = path, parent
        self.pid = int(subprocess.check_output(["pgrep", "-P", str(parent.pid)]))

    def argv(self, code, script=client.__file__):
        return [sys.executable, "-I", "-S", str(script), str(self.path), "timeit", program(code)]

    def waiting(self, **options):
        caller = subprocess.Popen(["env", "--default-signal", *self.argv(WAITING)], **PIPES, **options)
        return caller, int(caller.stdout.readline())


@pytest.fixture
def server(tmp_path_factory):
    path = tmp_path_factory.mktemp("fork") / "socket"
    with subprocess.Popen([sys.executable, "-c", SERVER, path], **PIPES) as parent:
        assert parent.stdout.readline() == "ready\n"
        started = Server(path, parent)
        yield started
    assert wait_for_end(started.pid, 30)


def program(code):
    """timeit would catch SystemExit, so a replaced method ends the program."""
    end = "sys._getframe(1).f_locals['self'].print_exc = lambda: sys.exit(getattr(sys, 'status', 0))"
    return f"import os, sys, time; {end}; sys.status = 99; {code}; sys.status %= 99; raise SystemExit"


def shell(line, argv, cwd=None):
    script = line.replace("CMD", shlex.join(argv))
    done = subprocess.run(["bash", "-c", script], capture_output=True, timeout=60, cwd=cwd, input=b"")
    return done.returncode, done.stdout, done.stderr


def state(pid):
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("CMD", "print('out'); print('err', file=sys.stderr); sys.status = 7"),
        (r"printf 'a\r\n\303\244' | CMD", "print(ascii(sys.stdin.read()))"),
        ("cd /usr; umask 027; CMD", "print(os.getcwd(), os.umask(0))"),
        ("mkdir gone; cd gone; rmdir ../gone; CMD", "print(os.stat('.').st_nlink)"),
        (r"env -i A=$'\xff' TZ=XYZ-3 CMD", "print(dict(os.environb), time.localtime(0)); os.system('env')"),
        ("ulimit -n 100 -f 9; CMD", "print(open('/proc/self/limits').read())"),
        ("nice -n 3 choom -n 321 -- CMD", "print(os.nice(0), open('/proc/self/oom_score_adj').read())"),
        ("CMD 3< <(echo a) 4< <(echo b) 9< <(echo c)", "os.system('cat /dev/fd/[349]; ls /dev/fd/')"),
        ("trap '' HUP; CMD", "os.kill(os.getpid(), 1); print('survived')"),
        ("exec CMD", "os.kill(os.getpid(), 10)"),
        ("CMD >/dev/full 2>/dev/null", "print('lost')"),
    ],
)
def test_behaves_as_in_the_callers_process(server, tmp_path, line, code):
    alone = shell(line, [sys.executable, "-I", "-m", "timeit", program(code)], tmp_path)
    assert alone[0] not in (1, 99, 127), alone
    assert shell(line, server.argv(f"assert sys.served; {code}"), tmp_path) == alone


@pytest.mark.parametrize(
    "line",
    [
        "unshare --mount CMD",
        "unshare --net CMD",
        "unshare --pid --fork CMD",
        "setpriv --no-new-privs CMD",
        "setpriv --bounding-set -chown CMD",
        "ionice -c 3 CMD",
        "ulimit -v 4000000; CMD",
        "ulimit -n 12; CMD",
        "LD_BIND_NOW=1 CMD",
        "A=$(seq 20000) B=$(seq 9000) CMD",
        "CMD <&-",
    ],
)
def test_declines_a_caller_that_it_cannot_imitate(server, line):
    assert shell(line, server.argv(WHERE)) == (0, b"False\n", b"")
    assert shell("CMD", server.argv(WHERE))[1] == b"True\n"


def test_declines_another_build_and_a_flagged_command(server, tmp_path):
    assert shell("CMD", server.argv(WHERE, shutil.copy(client.__file__, tmp_path)))[1] == b"False\n"
    assert shell("CMD", server.argv(f"'in_caller'; {WHERE}"))[1] == b"False\n"


def test_socket_is_private(server):
    assert server.path.stat().st_mode & 0o777 == 0o600


def test_runs_once_while_the_server_hangs(server, tmp_path):
    argv = server.argv("print(hasattr(sys, 'served'), file=open('runs', 'a'), flush=True)")
    os.kill(server.pid, signal.SIGSTOP)
    try:
        assert shell("CMD | cat", argv, tmp_path)[0] == 0
    finally:
        os.kill(server.pid, signal.SIGCONT)
    shell("CMD", argv, tmp_path)
    children = ["pgrep", "-P", str(server.pid)]
    wait_for(lambda: subprocess.call(children) == 1, timeout=30, what="the forks to exit")
    assert (tmp_path / "runs").read_text() == "False\nTrue\n"


def test_command_outlives_the_server(server):
    caller, _ = server.waiting()
    server.parent.kill()
    assert wait_for_end(server.pid, 30)
    assert shell("CMD", server.argv(WHERE))[1] == b"False\n"
    assert caller.communicate("\n", timeout=30)[0] == ""
    assert caller.returncode == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGKILL])
@pytest.mark.parametrize("target", ["client", "command", "client without server"])
def test_signal_ends_both_processes_and_nothing_is_repeated(server, number, target):
    caller, pid = server.waiting()
    with caller:
        if "without" in target:
            os.kill(server.pid, signal.SIGKILL)
        os.kill(pid if target == "command" else caller.pid, number)
        assert caller.wait(30) == -number
        assert wait_for_end(pid, 30)
        assert caller.stdout.read() == ""


def test_killed_command_ends_its_client_while_the_server_hangs(server):
    caller, _ = server.waiting()
    with caller:
        os.kill(server.pid, signal.SIGSTOP)
        try:
            caller.terminate()
            assert caller.wait(10) == -signal.SIGTERM
        finally:
            os.kill(server.pid, signal.SIGCONT)


def test_lockout_guard_finds_the_ssh_session_among_the_callers_ancestors(server):
    code = "import quorate.firewall.lockout as m; print(sys.served, m._ssh_connection(m.Host()))"
    line = """SSH_CONNECTION=admin sh -c 'env -i "$@"; true' sh CMD"""
    assert shell(line, server.argv(code))[1] == b"True admin\n"


def test_neither_process_shows_what_may_be_a_secret(server):
    caller, pid = server.waiting()
    shown = [Path(f"/proc/{each}/cmdline").read_bytes().rstrip(b"\0") for each in (pid, caller.pid)]
    caller.communicate("\n", timeout=30)
    assert (shown[0], shown[1].endswith(b"\0timeit")) == (b"probe", True)


def test_job_control_stops_and_continues_the_command(server):
    caller, pid = server.waiting(process_group=0)
    caller.send_signal(signal.SIGTSTP)
    wait_for(lambda: state(pid) == state(caller.pid) == "T", timeout=30, what="both to stop")
    caller.send_signal(signal.SIGCONT)
    caller.communicate("\n", timeout=30)
    assert caller.returncode == 0


def test_ctrl_c_reaches_the_commands_children(server):
    master, terminal = pty.openpty()
    code = "assert sys.served; sys.status = os.system('echo ready; exec sleep 100')"
    argv = ["env", "--default-signal", "setsid", "--ctty", *server.argv(code)]
    with subprocess.Popen(argv, stdin=terminal, stdout=subprocess.PIPE) as caller:
        assert caller.stdout.readline() == b"ready\n"
        os.write(master, b"\x03")
        assert caller.wait(30) == signal.SIGINT
    os.close(master)
    os.close(terminal)


def executing(server, argv):
    code = (
        "from quorate.forkserver.execution import exec_in_caller;"
        "from quorate.guests.lxc.jail.namespaces import unshare_mounts; unshare_mounts();"
        "print(os.getpid(), os.readlink('/proc/self/ns/mnt'), flush=True);"
        f"exec_in_caller({argv}, {{'A': 'b'}})"
    )
    command = [sys.executable, "-I", "-m", client.__name__, server.path, "timeit", program(code)]
    return subprocess.Popen(command, stderr=subprocess.PIPE, **PIPES)


@pytest.mark.parametrize("is_served", [True, False])
def test_program_replaces_the_caller_in_the_commands_mount_namespace(server, is_served):
    if not is_served:
        server.path.unlink()
    with executing(server, ["/bin/sleep", "60"]) as caller:
        pid, namespace = caller.stdout.read().split()
        process = Path(f"/proc/{caller.pid}")
        wait_for(lambda: "sleep" in (process / "wchan").read_text(), timeout=30, what="the program")
        assert (int(pid) != caller.pid) == is_served
        assert not is_served or wait_for_end(int(pid), 30)
        assert str((process / "ns/mnt").readlink()) == namespace
        assert [str(fd.readlink()) for fd in (process / "fd").iterdir()] == [os.devnull] * 3
        assert (process / "environ").read_text() == "A=b\0"
        caller.terminate()
    assert caller.returncode == -signal.SIGTERM


def test_missing_program_is_reported(server):
    with executing(server, ["/missing"]) as caller:
        assert (
            caller.communicate(timeout=30)[1] == "unable to execute '/missing': No such file or directory\n"
        )
    assert caller.returncode == client.FAILED
