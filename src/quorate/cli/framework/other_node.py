"""Runs a command line on another node through SSH, with this process's output. For pvesh, qm and pct."""

from __future__ import annotations

import base64
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from quorate.base.process.commands import KILL_TIMEOUT, CommandError, Result, kill_child, start
from quorate.cfs.errors import CfsError
from quorate.cli.framework.commandtree import FAILED, CommandFailed
from quorate.cluster.remote import Remote, connect_within, keep_alive
from quorate.node.host import Host

NO_RESULT: Final = 1
CONNECT_SECONDS: Final = 5
"""For a node that is offline, as long as the API waits."""
REMOTE_SECONDS: Final = 7 * 86400.0
"""Tasks have their own limits, and SSH notices a dead node."""
INTERRUPT_SECONDS: Final = 60.0
"""For an interrupted command to stop its task."""
_KEEP_ALIVE: Final = keep_alive(5, 6)
_WITH_US: Final = ("setpriv", "--pdeathsig", "TERM", "--")
_RELAY_INTERRUPT: Final = "trap : INT; exec 3<&0; { read -r _ <&3 && kill -INT 0; } >/dev/null 2>&1 &"
"""Without a terminal, SSH passes no signal. A further line of input stands for Ctrl-C."""


def reach(host: Host, node: str) -> Remote:
    """Return the SSH target of ``node``. Raises CommandFailed if it is offline and does not respond."""
    try:
        member = host.cfs.members().nodes.get(node)
    except CfsError as err:
        raise CommandFailed(f"500 {err}") from err
    if member is None:
        raise CommandFailed(f"500 unable to get remote IP address for node '{node}'")
    remote = Remote(host, node, member.ip, _KEEP_ALIVE)
    # A node that has left the membership may still be reachable.
    if member.ip is None or not (member.online or _responds(remote)):
        raise CommandFailed(
            f"595 node '{node}' is offline and unreachable: its state and that of its guests is unknown"
        )
    return remote


def run_there(remote: Remote, argv: Sequence[str], stdin: bytes = b"") -> int:
    """Run ``argv`` with this input, pass on Ctrl-C and SIGTERM; return its status. Raises CommandFailed.

    The command travels as SSH's input, since it may contain secrets, and since SSH must not consume the
    input of a calling script.
    """
    feed = f"printf %s {base64.b64encode(stdin).decode()} | base64 -d |" if stdin else "</dev/null"
    # In braces, a script that a lost connection has cut short is a syntax error.
    script = f"{{ {_RELAY_INTERRUPT} {feed} {shlex.join(argv)} 3<&-; exit; }}\n"
    sys.stdout.flush()
    ssh = start(
        [*_WITH_US, *remote.argv("--", "exec", "sh")],
        stdin=subprocess.PIPE,
        stdout=1,
        stderr=2,
        own_session=True,
    )
    assert ssh.stdin is not None
    previous = signal.signal(signal.SIGTERM, signal.default_int_handler)  # it stops a local task too
    try:
        try:
            _send(ssh, os.fsencode(script))
            status = ssh.wait(REMOTE_SECONDS)
        except KeyboardInterrupt:
            _send(ssh, b"\n")
            status = ssh.wait(INTERRUPT_SECONDS)
    except subprocess.TimeoutExpired as err:
        text = f"500 no result from node '{remote.node}': got timeout ({err.timeout:g} s)"
        raise CommandFailed(text, NO_RESULT) from None
    finally:
        signal.signal(signal.SIGTERM, previous)
        kill_child(ssh, KILL_TIMEOUT)
        with suppress(BrokenPipeError):
            ssh.stdin.close()
    return _exit_status(remote, Result(status))


def attach(remote: Remote, argv: Sequence[str]) -> int:
    """Run ``argv`` with our input and terminal; return the exit status. Its arguments must not be secret."""
    terminal = ("-t", "-o", "LogLevel=ERROR") if all(map(os.isatty, (0, 1, 2))) else ("-T",)
    ssh = Remote(remote.host, remote.node, remote.address, (*remote.options, *terminal))
    command = [*_WITH_US, *ssh.argv("--", shlex.join(argv))]
    try:
        done = remote.host.run(command, timeout=REMOTE_SECONDS, check=False, interactive=True)
    except CommandError as err:
        raise CommandFailed(f"500 no result from node '{remote.node}': {err.reason}", NO_RESULT) from err
    if done.stderr:  # SSH's own stderr goes directly to the terminal
        raise CommandFailed(f"unable to run {done.stderr}", done.status)
    return _exit_status(remote, done)


def _send(ssh: subprocess.Popen[bytes], data: bytes) -> None:
    assert ssh.stdin is not None
    with suppress(BrokenPipeError):  # SSH has failed, which its exit status reports
        ssh.stdin.write(data)
        ssh.stdin.flush()


def _exit_status(remote: Remote, done: Result) -> int:
    """SSH reports its own failure with the status of a failed command."""
    if done.status == FAILED and not _responds(remote):
        raise CommandFailed(
            f"595 node '{remote.node}' does not respond over SSH: the command may or may not have run there,"
            " and the state of its guests is unknown"
        )
    return done.exit_status


def _responds(remote: Remote) -> bool:
    probe = Remote(remote.host, remote.node, remote.address, ("-n", *connect_within(CONNECT_SECONDS)))
    try:
        probe.run("true", timeout=2 * CONNECT_SECONDS)
    except CommandError:
        return False
    return True
