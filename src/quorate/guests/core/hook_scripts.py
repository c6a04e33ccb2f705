"""Runs a guest's hook script around its start and stop.

Each successful ``pre-start`` is followed by one ``post-stop`` on the same node, however the guest exits. A
runtime file names the script until then, since the config may have moved to another node or be gone.
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final

from quorate.base.dataclass import dataclass
from quorate.base.process.commands import CommandError, start
from quorate.base.process.waiting import wait_for_end
from quorate.guests.core.errors import GuestError
from quorate.node.host import Host

KEY: Final = "hookscript"
TIMEOUT: Final = 150.0
"""Seconds for one phase. A migration's source waits 360 s for ``pre-start``, QEMU and ``post-start``."""
KILL_TIMEOUT: Final = 5.0
POLL_INTERVAL: Final = 0.2
MAX_OUTPUT: Final = 1 << 20
"""Bytes of a phase's output that are copied to the task log."""
_HEAD_SIZE: Final = 256
"""The kernel reads no more of a ``#!`` line."""
_BYTE_ORDER_MARKS: Final = (b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff")


@dataclass(frozen=True, slots=True)
class HookScript:
    """``record``: the file that holds the volume ID of the script whose ``post-stop`` is due."""

    host: Host
    vmid: int
    record: Path
    is_running: Callable[[], bool]

    @contextmanager
    def starting(self, conf: Mapping[str, str], *, migrated_from: str | None = None) -> Iterator[None]:
        """Run ``pre-start`` before the block, and after it ``post-start`` or, if it raises, ``post-stop``.

        Hold the guest's lock. Raises GuestError if ``pre-start`` fails.
        """
        self.post_stop()  # of a run that has crashed just now
        if (volid := conf.get(KEY)) is None:
            yield
            return
        _run(self.host, self.vmid, volid, "pre-start", migrated_from)
        try:
            self._write_record(volid)
            yield
        except BaseException:
            self.post_stop()
            raise
        _run_or_warn(self.host, self.vmid, volid, "post-start", migrated_from)

    def pre_stop(self, conf: Mapping[str, str]) -> None:
        """Run ``pre-stop`` if the guest runs. A failure is a warning."""
        if self.is_running():
            self.follow(conf)
            if KEY in conf:
                _run_or_warn(self.host, self.vmid, conf[KEY], "pre-stop")

    def post_stop(self) -> None:
        """Run ``post-stop`` if it is due and the guest has stopped. A failure is a warning, not retried."""
        if self.is_running():
            return
        try:
            volid = self.record.read_text()
            self.record.unlink()  # succeeds for only one of several callers
        except FileNotFoundError:
            return
        _run_or_warn(self.host, self.vmid, volid, "post-stop")

    def follow(self, conf: Mapping[str, str]) -> None:
        """Make a running guest's ``post-stop`` use the script that ``conf`` names now, or none."""
        if not self.is_running():
            return
        if KEY not in conf:
            self.record.unlink(missing_ok=True)
            return
        try:
            self._write_record(conf[KEY])
        except GuestError as err:
            self.host.out.warning(f"the hook script's post-stop may not run: {err}")

    def _write_record(self, volid: str) -> None:
        draft = self.record.with_name(f"{self.record.name}.{os.getpid()}")
        try:
            draft.parent.mkdir(parents=True, exist_ok=True)
            draft.write_text(volid)
            draft.replace(self.record)
        except OSError as err:
            raise GuestError(f"unable to write '{err.filename}': {err.strerror}") from err


def script_command(host: Host, volid: str, *, activate: bool = True) -> list[str]:
    """Return the command that runs a hook script. Raises GuestError if this node cannot run it."""
    from quorate.storage.names import StorageError, parse_volume_id  # most guests have no script
    from quorate.storage.storages import Storages

    try:
        storage, name = parse_volume_id(volid)
        if not name.startswith("snippets/"):
            raise GuestError(f"hook script '{volid}' is not a snippet: use STORAGE:snippets/FILE")
        storages = Storages(host)
        if activate:
            storages.activate(storage)
        path = Path(storages.path(volid))
        if not path.is_file():
            raise GuestError(
                f"hook script '{volid}' does not exist on node '{host.node}': copy it to '{path}'"
            )
        with path.open("rb") as file:
            head = file.read(_HEAD_SIZE)
    except (StorageError, OSError) as err:
        raise GuestError(f"unable to read hook script '{volid}': {err}") from err
    if not os.access(path, os.X_OK):
        raise GuestError(
            f"hook script '{volid}' is not executable: run 'chmod +x {path}'; its storage must not be"
            " mounted with 'noexec'"
        )
    if problem := _format_problem(head):
        raise GuestError(f"hook script '{volid}' {problem}")
    return [str(path)] if head.startswith((b"#!", b"\x7fELF")) else ["/bin/sh", str(path)]


def _format_problem(head: bytes) -> str | None:
    """Explain what the kernel would report as a missing file or an unknown format."""
    line = head.partition(b"\n")[0]
    if head.startswith(_BYTE_ORDER_MARKS):
        return "begins with a byte order mark: save it as UTF-8 without one"
    if b"\r" in line and not head.startswith(b"\x7fELF"):
        return "has Windows or Mac line ends: save it with Unix line ends (LF)"
    if line.startswith(b"#!") and (words := line[2:].split()) and not Path(os.fsdecode(words[0])).exists():
        return f"needs the interpreter '{words[0].decode(errors='replace')}', which is not installed"
    return None


def _run_or_warn(host: Host, vmid: int, volid: str, phase: str, migrated_from: str | None = None) -> None:
    try:
        _run(host, vmid, volid, phase, migrated_from)
    except GuestError as err:
        host.out.warning(str(err))


def _run(host: Host, vmid: int, volid: str, phase: str, migrated_from: str | None) -> None:
    import tempfile  # most guests have no script

    failure = f"hookscript error for {vmid} on {phase}"
    environment = {"PVE_MIGRATED_FROM": migrated_from} if migrated_from else {}
    try:
        argv = [*script_command(host, volid), str(vmid), phase]
        # A file, not a pipe: a process that the script leaves in the background must not hold up the task.
        with tempfile.TemporaryFile("a+b") as output:
            process = start(argv, stdout=output, stderr=output, own_session=True, environment=environment)
            try:
                status = _wait(host, process, output, phase)
            finally:
                _kill(process)
    except (GuestError, CommandError, OSError) as err:
        raise GuestError(f"{failure}: {err}") from err
    if status is None:
        raise GuestError(f"{failure}: '{volid}' was killed after {TIMEOUT:g} s")
    if status != 0:
        reason = f"exit code {status}" if status > 0 else f"signal {-status}"
        raise GuestError(f"{failure}: '{volid}' failed with {reason}")


def _wait(host: Host, process: subprocess.Popen[bytes], output: IO[bytes], phase: str) -> int | None:
    """Copy the script's output to the task log; return its status, or None after the timeout."""
    deadline, offset = host.clock.monotonic() + TIMEOUT, 0
    while True:
        has_exited = wait_for_end(process.pid, POLL_INTERVAL)
        is_last = has_exited or host.clock.monotonic() >= deadline
        data = os.pread(output.fileno(), MAX_OUTPUT - offset, offset)
        data = data if is_last else data[: data.rfind(b"\n") + 1]
        offset += len(data)
        for line in data.decode(errors="replace").splitlines():
            host.out.line(f"{phase}: {line}")  # a migration would take a line of bare JSON for a response
        if is_last:
            if os.fstat(output.fileno()).st_size > MAX_OUTPUT:
                host.out.line(f"(the hook script's output is cut after {MAX_OUTPUT} bytes)")
            return process.wait() if has_exited else None


def _kill(process: subprocess.Popen[bytes]) -> None:
    """Kill a script that still runs, with its children."""
    if process.poll() is None:
        with suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(process.pid, signal.SIGKILL)
            process.wait(KILL_TIMEOUT)
