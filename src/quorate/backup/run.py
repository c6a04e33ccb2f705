"""A backup run on one node: selects the guests, takes the node's lock, and saves them in turn."""

from __future__ import annotations

import mmap
import os
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Final

from quorate.access.directory import directory_of
from quorate.backup import cluster_config, journal, postponed, report, sources, status
from quorate.backup.errors import BackupError
from quorate.backup.guest_backup import INTERRUPTED, NOT_STARTED, Outcome, RunContext
from quorate.backup.log import RunLog
from quorate.backup.options import Options
from quorate.backup.stores import open_target, writers_for
from quorate.backup.target import Target
from quorate.base.dataclass import dataclass
from quorate.base.durable import write_file
from quorate.base.lock import LockTimeoutError, file_lock
from quorate.base.process.watcher import watched
from quorate.base.waiting import wait_until
from quorate.cfs.errors import CfsError
from quorate.cfs.guest_records.backup_status import read_status
from quorate.config.backup.jobs import select
from quorate.config.backup.options import selection_problems
from quorate.guests.core.config.store import ConfigStore, await_quorum
from quorate.guests.core.errors import GuestError
from quorate.guests.core.lifecycle import NOT_BACKED_UP, STANDBY
from quorate.guests.core.local import BACKUP_LOCK
from quorate.node.host import Host
from quorate.tasks import TaskInterrupted, Upid, UpidError, start_worker

PID_FILE: Final = "/var/run/vzdump.pid"
STOP_TIMEOUT: Final = 15.0
"""Seconds for a backup to clean up after SIGTERM. Then it is killed, and its watcher cleans up."""
CLEANUP_TIMEOUT: Final = 45.0
"""Seconds for that watcher."""
_POLL_INTERVAL: Final = 0.1
_COMPRESSION: Final = frozenset({"compress", "zstd", "pigz"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """A checked and authorized run."""

    options: Options
    guests: Sequence[int]
    external: Sequence[int] = ()
    """Selected, but on other nodes."""
    stdout: int | None = None
    """The descriptor for the option ``stdout``."""
    is_storage_admin: bool = True
    warnings: Sequence[str] = ()
    job: str | None = None
    """The scheduled job, which catches up on guests that are migrating."""
    review: Callable[[], None] = lambda: None
    """Called once the run has the node's lock, for which it may have waited long. Raises BackupError."""

    @property
    def has_work(self) -> bool:
        given = self.options.given
        return bool(self.guests or select(given).everything or given.get("cluster-config"))


def select_guests(host: Host, given: Mapping[str, Any]) -> tuple[list[int], list[int]]:
    """Return the selected VMIDs of this node, and those of others. Raises BackupError, CfsError.

    A VMID that exists nowhere counts as this node's, so that it fails instead of being skipped everywhere.
    """
    for key, problem in selection_problems(given).items():
        raise BackupError(f"{key}: {problem}")
    selection, guests = select(given), host.cfs.guests_fresh()
    if selection.everything:
        local = (
            vmid
            for vmid, guest in guests.items()
            if guest.node == host.node and _lock(host, vmid, guest.kind) not in NOT_BACKED_UP
        )
        return sorted(vmid for vmid in local if str(vmid) not in selection.excluded), []
    vmids = set(selection.vmids)
    if selection.pool is not None:
        pools = directory_of(host.settings).users.pools
        if selection.pool not in pools:
            raise BackupError(f"pool '{selection.pool}' does not exist")
        nested = (pool for name, pool in pools.items() if f"{name}/".startswith(f"{selection.pool}/"))
        vmids = {int(vmid) for pool in nested for vmid in pool.vms} & guests.keys()
    external = {vmid for vmid in vmids if vmid in guests and guests[vmid].node != host.node}
    if selection.pool is not None or given.get("job-id"):  # a job keeps naming a guest that has moved away
        vmids -= {
            vmid
            for vmid in (vmids - external) & guests.keys()
            if _lock(host, vmid, guests[vmid].kind) == STANDBY
        }
    return sorted(vmids - external), sorted(external)


def _lock(host: Host, vmid: int, kind: str) -> str | None:
    try:
        return ConfigStore(host, vmid, kind).read().current.values.get("lock")
    except GuestError:  # its backup reports that
        return None


def start_backup(host: Host, user: str, request: Request) -> Upid:
    """Start the task. Raises TaskError."""
    task_id = str(request.guests[0]) if len(request.guests) == 1 else ""
    keep = () if request.stdout is None else (request.stdout,)
    return start_worker("vzdump", task_id, user, Run(host, request).execute, host.settings, keep=keep)


def stop_backup(host: Host, say: Callable[[str], None]) -> None:
    """Stop the node's running backup, and clean up after interrupted ones. Raises BackupError."""
    try:
        upid = Upid.parse(host.settings.at(PID_FILE).read_text().strip())
    except (FileNotFoundError, UpidError):
        upid = None
    for number in (signal.SIGTERM, signal.SIGKILL):
        if upid is None or not upid.is_running():
            break
        say(f"{'stopping' if number == signal.SIGTERM else 'killing'} the backup {upid}")
        with suppress(ProcessLookupError):
            os.killpg(os.getpgid(upid.pid), number)
        wait_until(lambda: not upid.is_running(), STOP_TIMEOUT, _POLL_INTERVAL)
    if upid is not None and upid.is_running():
        raise BackupError(f"the backup {upid} did not exit after SIGKILL: it hangs in the kernel")
    recover_if_idle(host, CLEANUP_TIMEOUT)


def recover_if_idle(host: Host, timeout: float = 0.0, *, may_be_unmounted: bool = False) -> list[int]:
    """Run `journal.recover_all`, unless another process keeps the node's backup lock."""
    if journal.entries(host.settings):
        with suppress(LockTimeoutError), file_lock(host.settings.at(BACKUP_LOCK), timeout):
            return journal.recover_all(host, RunLog(host.out), may_be_unmounted=may_be_unmounted)
    return []


class Run:
    def __init__(self, host: Host, request: Request) -> None:
        self._host, self._request, self._options = host, request, request.options
        self._log = RunLog(host.out)
        self._outcomes: list[Outcome] = []
        self._has_postponed = False

    def execute(self, upid: Upid) -> None:
        """Run the backup task. Raises BackupError if anything failed."""
        self._log.info(f"starting new backup job: {self._options.command_line()}")
        for warning in (*self._request.warnings, *self._options.warnings):
            self._log.warning(warning)
        if self._request.external:
            self._log.info(f"skip external VMs: {', '.join(map(str, self._request.external))}")
        error: str | None = "internal error, see the task's log"
        try:
            self._run(upid)
            error = None
        except (*sources.FAILURES, TaskInterrupted) as err:
            error = INTERRUPTED if isinstance(err, TaskInterrupted) else str(err)
            self._log.error(f"Backup job failed - {error}")
            raise BackupError(error) from err
        finally:
            if error is not None:
                self._record_skipped(error)
            report.notify(
                self._host,
                self._options,
                self._outcomes,
                error,
                self._log.run_warnings,
                has_postponed=self._has_postponed,
            )
        if any(outcome.error is not None for outcome in self._outcomes):
            self._log.info("Backup job finished with errors")
            raise BackupError("job errors")
        self._log.info("Backup job finished successfully")

    def _record_skipped(self, error: str) -> None:
        host, reached = self._host, {each.id for each in self._outcomes if each.error != NOT_STARTED}
        skipped = [vmid for vmid in self._request.guests if str(vmid) not in reached]
        try:
            status.record_skipped(
                host.cfs,
                skipped,
                host.node,
                host.clock.now(),
                error,
                target=self._options.target,
                job=self._options.job,
            )
        except CfsError as err:
            self._log.warning(f"unable to record the result in the cluster: {err}")

    def _run(self, upid: Upid) -> None:
        # The hook may be what makes the storage available
        self._context(Target(None) if self._options["storage"] else None).hook("job-init")
        context = self._context()
        for warning in context.target.warnings:
            self._log.warning(warning)
        store = context.target.store
        if (
            store
            and (fixed := store.capabilities.fixed_compression)
            and self._options.given.keys() & _COMPRESSION
        ):
            self._log.info(f"the options for compression have no effect: {store.kind} always uses {fixed}")
        with self._node_lock(upid), self._watcher():
            journal.recover_all(self._host, self._log)
            self._request.review()
            try:
                context.hook("job-start")
                self._back_up_all(context)
                context.hook("job-end")
            except (BackupError, TaskInterrupted):
                try:
                    context.hook("job-abort")
                except BackupError as err:
                    self._log.warning(str(err))
                raise

    def _back_up_all(self, context: RunContext) -> None:
        self._outcomes += [Outcome(str(vmid)) for vmid in self._request.guests]
        has_quorum = True
        for vmid, outcome in zip(self._request.guests, [*self._outcomes], strict=True):
            has_quorum = await_quorum(self._host) if has_quorum else self._host.cfs.quorate()
            guest = self._host.cfs.guests_fresh().get(vmid)
            last = read_status(self._host.cfs, vmid).on(self._options.target, [self._request.job or ""])
            has_failed = bool(last.error)
            if guest is None:
                outcome.error = f"unable to find VM '{vmid}'"
                self._log.error(f"Backup of VM {vmid} failed - {outcome.error}")
            elif self._postpone(vmid, has_failed_before=has_failed):
                self._outcomes.remove(outcome)
            else:
                store = context.target.store
                writers_for(store).guest(context, guest.kind, vmid, outcome, store).run()
                if outcome.error is not None:  # a migration may have taken the lock first
                    self._postpone(vmid, has_failed_before=has_failed)
        if journal.entries(self._host.settings) and self._host.cfs.quorate():
            journal.recover_all(self._host, self._log)  # guests that could not be unlocked
        if self._options["cluster-config"]:
            self._outcomes.append(Outcome("config", "/etc/pve"))
            cluster_config.back_up(context, self._outcomes[-1])

    def _postpone(self, vmid: int, *, has_failed_before: bool) -> bool:
        """Leave a migrating guest to the scheduler of its next node; return whether that was done."""
        host, job = self._host, self._request.job
        try:
            if job is None or not postponed.is_migrating(host, vmid):
                return False
            text = f"it was being migrated, so job '{job}' tries again once it has arrived"
            postponed.postpone(host.cfs, job, vmid)
            if has_failed_before and postponed.is_local(host, vmid):
                return False  # the lock may be stale, and a warning at every run would alert nobody
            status.record_failure(
                host.cfs, vmid, host.clock.now(), text, target=self._options.target, job=job
            )
        except CfsError as err:
            self._log.warning(f"unable to postpone the backup of VM {vmid}: {err}")
            return False
        self._log.warning(f"VM {vmid} is not backed up yet: {text}")
        self._has_postponed = True
        return True

    def _context(self, target: Target | None = None) -> RunContext:
        return RunContext(
            host=self._host,
            options=self._options,
            target=target or open_target(self._host, self._options),
            log=self._log,
            stdout=self._request.stdout,
            is_storage_admin=self._request.is_storage_admin,
        )

    @contextmanager
    def _node_lock(self, upid: Upid) -> Iterator[None]:
        settings, waited = self._host.settings, []

        def waiting() -> None:
            waited.append(True)
            self._log.info("trying to get global lock - waiting...")

        with ExitStack() as stack:
            try:
                timeout = self._options["lockwait"] * 60
                stack.enter_context(file_lock(settings.at(BACKUP_LOCK), timeout, waiting=waiting))
            except LockTimeoutError as err:
                raise BackupError(
                    f"can't acquire lock '{BACKUP_LOCK}' - got timeout: another backup is running on this"
                    " node ('vzdump --stop' stops it)"
                ) from err
            if waited:
                self._log.info("got global lock")
            write_file(settings.at(PID_FILE), f"{upid}\n".encode(), mode=0o644, durable=False)
            stack.callback(settings.at(PID_FILE).unlink, missing_ok=True)
            yield

    @contextmanager
    def _watcher(self) -> Iterator[None]:
        """Clean up in another process if this one is killed or crashes. That process inherits the lock."""
        survived = mmap.mmap(-1, 1)  # shared with the watcher

        def recover() -> None:
            journal.recover_all(self._host, self._log)
            if not survived[0]:  # otherwise the worker reports the error itself
                report.notify(self._host, self._options, (), "the backup's process was killed")

        with watched(recover, handled=BackupError, log=self._host.out.line):
            try:
                yield
            finally:
                survived[0] = 1
