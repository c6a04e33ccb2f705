"""Gives this process the kernel attributes that a child of the caller would have inherited."""

from __future__ import annotations

import os
import resource
import signal
from typing import Final

from quorate.base.errors import QuorateError
from quorate.base.process.syscalls import libc

_SAME_STATUS: Final = (
    *("Uid", "Gid", "CapEff", "CapPrm", "CapBnd", "CapAmb", "NoNewPrivs", "Seccomp", "Seccomp_filters"),
    *("TracerPid", "Mems_allowed"),
)
_SAME_LIMITS: Final = (resource.RLIMIT_AS, resource.RLIMIT_DATA)
"""The server is larger than a command, so it could exceed these."""
_LIMITS: Final = range(resource.RLIMIT_RTTIME + 1)
_IOPRIO_GET: Final = {"x86_64": 252, "aarch64": 31}
_IOPRIO_WHO_PROCESS: Final = 1
_SIGNALS: Final = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}


class DeclinedError(QuorateError):
    """A fork of the server would behave differently from the caller's own process."""


def inherit_from(pid: int) -> None:
    """Raises DeclinedError or OSError, after which this process must exit."""
    own = os.getpid()
    status, own_status = _status(pid), _status(own)
    theirs, ours = _confinement(pid, status), _confinement(own, own_status)
    if different := [name for name in ours if ours[name] != theirs.get(name)]:
        raise DeclinedError(f"the caller differs in {', '.join(different)}")
    os.setsid()
    _join_cgroups(pid)
    os.chdir(f"/proc/{pid}/cwd")
    os.umask(int(status["Umask"], 8))
    if status["Groups"] != own_status["Groups"]:
        os.setgroups([int(group) for group in status["Groups"].split()])
    os.setpriority(os.PRIO_PROCESS, 0, os.getpriority(os.PRIO_PROCESS, pid))
    os.sched_setaffinity(0, os.sched_getaffinity(pid))
    for name in ("oom_score_adj", "loginuid"):
        if (value := _optional(pid, name)) != _optional(own, name):
            _write(f"/proc/self/{name}", value)
    for limit in _LIMITS:
        resource.setrlimit(limit, resource.prlimit(pid, limit))
    _set_signals(ignored=int(status["SigIgn"], 16), blocked=int(status["SigBlk"], 16))


def _confinement(pid: int, status: dict[str, str]) -> dict[str, object]:
    """Return the attributes that are not copied, and must therefore be equal."""
    root = os.stat(f"/proc/{pid}/root")  # noqa: PTH116
    with os.scandir(f"/proc/{pid}/ns") as entries:
        namespaces = {f"{entry.name} namespace": entry.stat().st_ino for entry in entries}
    ioprio_get = _IOPRIO_GET.get(os.uname().machine)
    if ioprio_get is None:
        raise DeclinedError("I/O priorities cannot be read on this architecture")
    return {
        **{name: status.get(name) for name in _SAME_STATUS},
        **namespaces,
        "root directory": (root.st_dev, root.st_ino),
        "security label": _optional(pid, "attr/current"),
        "memory limits": [resource.prlimit(pid, limit) for limit in _SAME_LIMITS],
        "scheduling policy": os.sched_getscheduler(pid),
        "I/O priority": libc.syscall(ioprio_get, _IOPRIO_WHO_PROCESS, pid),
    }


def _join_cgroups(pid: int) -> None:
    """Make the limits and the end of the caller's unit apply to the command, instead of the server's."""
    for line in set(_read(pid, "cgroup").splitlines()) - set(_read(os.getpid(), "cgroup").splitlines()):
        _, controllers, path = line.split(":", 2)
        hierarchy = controllers.removeprefix("name=")
        if not hierarchy and not os.access("/sys/fs/cgroup/cgroup.procs", os.F_OK):
            hierarchy = "unified"
        _write(f"/sys/fs/cgroup/{hierarchy}{path}/cgroup.procs", "0")


def _set_signals(*, ignored: int, blocked: int) -> None:
    for number in _SIGNALS:
        default = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
        signal.signal(number, signal.SIG_IGN if ignored >> (number - 1) & 1 else default)
    signal.pthread_sigmask(signal.SIG_SETMASK, [number for number in _SIGNALS if blocked >> (number - 1) & 1])


def _status(pid: int) -> dict[str, str]:
    return dict(line.partition(":\t")[::2] for line in _read(pid, "status").splitlines())


def _optional(pid: int, name: str) -> str:
    """Read a file that depends on the kernel's configuration."""
    try:
        return _read(pid, name)
    except OSError:
        return ""


def _read(pid: int, name: str) -> str:
    with open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:  # noqa: PTH123
        return os.fsdecode(file.read())


def _write(path: str, text: str) -> None:
    fd = os.open(path, os.O_WRONLY)
    try:
        os.write(fd, text.encode())
    finally:
        os.close(fd)
