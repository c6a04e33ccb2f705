"""The service's worker processes. Each keeps its connections to the targets from one task to the next."""

from __future__ import annotations

import json
import logging
import os
import select
import socket
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import field
from typing import Any

from quorate.base.dataclass import dataclass
from quorate.base.process.fork import fork_child
from quorate.guests.replication.sessions import IDLE_SECONDS, Sessions
from quorate.guests.workflows.replication import WORKER_LIFETIME
from quorate.node.host import Host
from quorate.scheduler.replicator.dispatch import Task
from quorate.tasks import TaskInterrupted

_log = logging.getLogger(__name__)

Result = dict[str, Any]
"""By job: what JSON can carry. It is empty if the worker died."""
Perform = Callable[[Host, Sessions, str, str, list[str]], Result]
"""Takes a task's kind, target and jobs."""


@dataclass(slots=True, eq=False)
class _Worker:
    pid: int
    connection: socket.socket
    started: float
    idle_since: float = 0.0
    task: Task | None = None
    targets: set[str] = field(default_factory=set)
    received: bytes = b""


class Pool:
    """Starts a worker whenever none is idle. Methods raise OSError."""

    def __init__(self, host: Host, perform: Perform) -> None:
        self._host, self._perform = host, perform
        self._workers: list[_Worker] = []
        self._exiting: list[int] = []

    @property
    def busy_pids(self) -> list[int]:
        return [worker.pid for worker in self._workers if worker.task is not None]

    def start(self, task: Task) -> None:
        """Prefer a worker that is connected to the target, then the oldest, so that spare ones expire."""
        idle = [worker for worker in self._workers if worker.task is None]
        worker = (
            min(idle, key=lambda each: task.lane.target not in each.targets, default=None) or self._fork()
        )
        worker.task = task
        worker.targets.add(task.lane.target)
        request = [task.kind, task.lane.target, [due.job for due in task.jobs]]
        with suppress(ConnectionError):  # `wait` notices that it has died
            worker.connection.sendall(json.dumps(request).encode() + b"\n")

    def wait(self, timeout: float) -> list[tuple[Task, Result]]:
        """Return the tasks that finish within the timeout."""
        self._retire()
        poll, finished = select.poll(), []
        for worker in self._workers:
            poll.register(worker.connection, select.POLLIN)
        ready = {fd for fd, _ in poll.poll(max(0.0, timeout) * 1000)}
        for worker in [each for each in self._workers if each.connection.fileno() in ready]:
            data = b""
            with suppress(ConnectionError):
                data = worker.connection.recv(1 << 20)
            worker.received += data
            if worker.task is not None and (not data or data.endswith(b"\n")):
                finished.append((worker.task, json.loads(worker.received) if data else {}))
                worker.task, worker.received, worker.idle_since = None, b"", self._host.clock.monotonic()
            if not data:
                self._dismiss(worker)
        return finished

    def close(self) -> None:
        """Wait for the workers. The scheduler's signals reach them too, and bound the wait."""
        for worker in [*self._workers]:
            self._dismiss(worker)
        for pid in self._exiting:
            os.waitpid(pid, 0)

    def _retire(self) -> None:
        now = self._host.clock.monotonic()
        for worker in [each for each in self._workers if each.task is None]:
            if now - worker.idle_since >= IDLE_SECONDS or now - worker.started >= WORKER_LIFETIME:
                self._dismiss(worker)
        for pid in [*self._exiting]:
            exited, status = os.waitpid(pid, os.WNOHANG)
            if exited:
                self._exiting.remove(pid)
                if os.WIFSIGNALED(status):
                    _log.warning("a replication worker was killed by signal %d", os.WTERMSIG(status))

    def _dismiss(self, worker: _Worker) -> None:
        worker.connection.close()
        self._workers.remove(worker)
        self._exiting.append(worker.pid)

    def _fork(self) -> _Worker:
        ours, theirs = socket.socketpair()
        with theirs:
            inherited = [ours, *(worker.connection for worker in self._workers)]
            pid = fork_child(lambda: self._serve(theirs), close=inherited)
        self._workers.append(worker := _Worker(pid, ours, self._host.clock.monotonic()))
        return worker

    def _serve(self, connection: socket.socket) -> None:
        with suppress(TaskInterrupted, ConnectionError), closing(Sessions(self._host)) as sessions:
            for line in connection.makefile("rb"):
                result = self._perform(self._host, sessions, *json.loads(line))
                connection.sendall(json.dumps(result).encode() + b"\n")
                sessions.close_unused()
