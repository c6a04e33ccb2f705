"""``qm mtunnel``: the target's end of a migration, started there by the source through SSH (guests 10.3).

With a guest's number it takes orders for `Incoming`, one JSON object a line, and puts the node in order by
itself when the source is gone. Without one it speaks the lines of other versions: ``resume ID`` and ``quit``.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import syslog
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from types import FrameType
from typing import Any, Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.cfs.client import CfsError
from quorate.guests import recovery_notes
from quorate.guests.migration.edges import failing
from quorate.guests.migration.hardware import offered_hardware
from quorate.guests.migration.incoming import Incoming
from quorate.guests.migration.leftovers import discard_outdated, discard_outgoing, serving
from quorate.guests.migration.processors import missing, own_flags
from quorate.guests.migration.protocol import CleanupError, MigrationError
from quorate.guests.migration.records import Outgoing
from quorate.guests.migration.target import EXTENSIONS, Destination, Start
from quorate.guests.migration.task import migration_lock
from quorate.guests.migration.tunnel import GREETING, SILENCE_SECONDS
from quorate.guests.qemu.control import resume
from quorate.node.host import Host

UNDECIDED_SECONDS: Final = 3600.0
"""For a complete guest whose source is silent; later it is settled at this node's next start."""
POLL_SECONDS: Final = 0.2
LOCK: Final = "/var/lock/pve-manager/pve-migrate-incoming-{}"
LOCK_SECONDS: Final = 5.0
SEEN_SECONDS: Final = 5.0
"""Until this node knows of the move that the source has just made."""
OFFLINE_SECONDS: Final = 15
"""A silent source that has also left the membership is given up after this time, so that HA need not wait."""


def serve(host: Host, vmid: int | None) -> int:
    """Until the source says farewell or is gone; the exit status."""
    if vmid is None:
        return _serve_lines(host)
    for number in (signal.SIGHUP, signal.SIGPIPE):
        signal.signal(number, signal.SIG_IGN)
    print(GREETING, flush=True)
    with serving(host.settings, vmid), closing(_Agent(host, vmid)) as agent:
        _obey(agent)
    return decide(host, vmid)


def _obey(agent: _Agent) -> None:
    for line in _orders(agent.is_source_offline):
        answer: dict[str, Any]
        try:
            order = json.loads(line)
            answer = {"success": 1, "value": agent.obey(order.pop("cmd"), order)}
        except MigrationError as err:
            answer = {"success": 0, "msg": str(err)}
        except BrokenPipeError:  # a line of progress found the source gone
            break
        except (ValueError, TypeError, AttributeError, KeyError) as err:
            answer = {"success": 0, "msg": f"unknown order: {err}"}
        try:
            print(json.dumps(answer), flush=True)
        except OSError:
            break


def _orders(is_source_offline: Callable[[], bool] = lambda: False) -> Iterator[str]:
    """What the source says, until it is gone, or silent for too long."""
    silence = 0

    def silent(number: int, frame: FrameType | None) -> None:
        nonlocal silence
        silence += OFFLINE_SECONDS
        if silence >= SILENCE_SECONDS or is_source_offline():
            raise TimeoutError
        signal.alarm(OFFLINE_SECONDS)

    signal.signal(signal.SIGALRM, silent)
    try:
        while True:
            silence = 0
            signal.alarm(min(OFFLINE_SECONDS, SILENCE_SECONDS))
            line = sys.stdin.readline()
            signal.alarm(0)
            if not line:
                return
            if line != "\n":
                yield line
    except TimeoutError:
        return


def decide(host: Host, vmid: int, seconds: float = UNDECIDED_SECONDS) -> int:
    """Put this node in order without the source. 1: nobody could say yet whose the guest is."""
    null = os.open(os.devnull, os.O_WRONLY)
    for fd in (1, 2):
        os.dup2(null, fd)  # nobody reads it any more
    end = host.clock.monotonic() + seconds
    problem = "the place of its file is not known"
    while True:
        try:
            with closing(Destination(host, vmid)) as destination:
                if Incoming(destination, running=destination.running).decide():
                    return 0
        except MigrationError as err:
            problem = str(err)
        if host.clock.monotonic() >= end:
            syslog.syslog(syslog.LOG_ERR, f"migration of VM {vmid} to this node is not settled: {problem}")
            return 1
        host.clock.sleep(POLL_SECONDS)


class _Agent:
    """Carries out orders."""

    def __init__(self, host: Host, vmid: int) -> None:
        self._host, self._vmid = host, vmid
        self._node = Destination(host, vmid)

    def close(self) -> None:
        self._node.close()

    def is_source_offline(self) -> bool:
        try:
            member = self._host.cfs.members().nodes.get(self._node.source or "")
        except CfsError:
            return False
        return member is not None and not member.online

    def obey(self, name: str, values: dict[str, Any]) -> object:
        orders: dict[str, Callable[..., object]] = {
            "describe": lambda: {"features": EXTENSIONS, **offered_hardware(self._host)},
            "processor": self.processor,
            "receive": self.receive,
            "start": self.start,
            "sizes": self._node.volume_sizes,
            "flush": self._node.flush,
            "hold": lambda: self._incoming.hold(),
            "resume": self.resume,
            "drop": self.drop,
        }
        if name not in orders:
            raise MigrationError(f"unknown order '{name}': is node '{self._host.node}' of another version?")
        return orders[name](**values)

    def processor(self, model: str, flags: list[str]) -> dict[str, list[str]]:
        """What this node's lacks for a guest that runs elsewhere, and what it can do."""
        return {"missing": missing(self._host, model, flags), "flags": sorted(own_flags(self._host))}

    def receive(self, source: str, *, running: bool, was_paused: bool) -> None:
        if not self._host.cfs.quorate():
            raise MigrationError("no quorum on target node")
        with self._exclusive():
            self._discard_earlier()
            self._node.expect(source, running=running, was_paused=was_paused)
            self._incoming.receive()

    def _discard_earlier(self) -> None:
        """The sender owns the guest, so any earlier migration of it from or to this node is over.

        Resolving such a record later would mistake this migration's process and lock for its own.
        """
        host, vmid = self._host, self._vmid
        with failing():
            note = recovery_notes.read_note(host.cfs, vmid, host.node)
            if note is not None or Outgoing.path(host.settings, vmid).exists():
                with migration_lock(host, vmid):
                    discard_outdated(host, vmid)
                    discard_outgoing(host, vmid)
                    recovery_notes.remove_note(host.cfs, vmid, host.node)
                self._node = Destination(host, vmid)
        if self._node.stage() and not self._incoming.decide():
            self._incoming.drop()

    def start(self, wanted: dict[str, Any]) -> dict[str, Any]:
        self._node.wanted = Start(**wanted)
        with self._exclusive():
            self._incoming.start()
        return self._node.started

    def drop(self) -> str | None:
        """Return why something is left, if so. `decide` removes it when the source has disconnected."""
        try:
            with self._exclusive():
                self._incoming.drop()
        except CleanupError as err:
            return str(err)
        return None

    def resume(self) -> dict[str, object]:
        """The move of the file may take a moment to arrive. ``ago``: for how long the guest has run here."""
        end = self._host.clock.monotonic() + SEEN_SECONDS
        while True:
            answer = self._incoming.resume()
            if answer is answer.RUNNING or self._host.clock.monotonic() >= end or not self._node.stage():
                resumed = self._node.resumed
                ago = self._host.clock.monotonic() - resumed if resumed is not None else None
                return {"answer": answer.value, "ago": ago}
            self._host.clock.sleep(0.002)

    @contextmanager
    def _exclusive(self) -> Iterator[None]:
        """An agent that has lost its source may still be allocating disks or starting QEMU."""
        try:
            with file_lock(self._host.settings.at(LOCK.format(self._vmid)), LOCK_SECONDS):
                yield
        except LockTimeoutError as err:
            raise CleanupError(
                f"node '{self._host.node}' is still busy with an interrupted migration of VM {self._vmid}"
            ) from err

    @property
    def _incoming(self) -> Incoming:
        return Incoming(self._node, running=self._node.running)


def _serve_lines(host: Host) -> int:
    if not host.cfs.quorate():
        print("no quorum", flush=True)
        return 0
    print(f"{GREETING}\nver 1", flush=True)
    for line in sys.stdin:
        words = line.split()
        if words == ["quit"]:
            print("OK", flush=True)
            return 0
        if len(words) == 2 and words[0] == "resume" and words[1].isdecimal():
            try:
                with failing():
                    resume(host, int(words[1]), nocheck=True)
                print("OK", flush=True)
            except MigrationError as err:
                print(f"ERR: resume failed - {err}", flush=True)
    return 0
