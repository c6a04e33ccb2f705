"""One storage's repository: its backups, and running restic on it. Everything raises StorageError."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from typing import Final

from quorate.base.packages import missing_programs, missing_tool_text
from quorate.cfs.client import CfsError
from quorate.config.storage import Storage
from quorate.node.host import Host
from quorate.storage.backends.restic import locks
from quorate.storage.backends.restic.cache import evict_corrupt_files
from quorate.storage.backends.restic.catalog import RECORD_TAG, Backup, Catalog, parse_catalog
from quorate.storage.backends.restic.connection import Connection
from quorate.storage.backends.restic.damage import skips_corrupt_snapshot
from quorate.storage.backends.restic.last_contact import record_contact
from quorate.storage.backends.restic.process import QUERY_TIMEOUT, Call, Launch, ResticError, execute
from quorate.storage.backends.restic.state import read_record, update_state
from quorate.storage.names import StorageError, VolumeMissingError

LOCK_TIMEOUT: Final = 60.0
"""Seconds, unless a task sets more."""
LOCK_INTERVAL: Final = 15.0
RECORD_ENTRIES: Final = 500
"""Keeps the command line short."""
_EXPIRY: Final = "the lock of a dead host expires after 30 minutes"


class Repository:
    def __init__(self, host: Host, name: str, storage: Storage) -> None:
        self.host, self.name, self.storage = host, name, storage
        self.is_append_only = bool(storage.options.get("append-only"))
        self.lock_timeout = LOCK_TIMEOUT
        self.say: Callable[[str], None] = host.out.error
        self.uses_cache = True
        self._has_checked_cache = False
        self._backups: dict[str, Backup] | None = None

    @cached_property
    def connection(self) -> Connection:
        if missing_programs(["restic"]):
            raise StorageError(missing_tool_text("restic"))
        return Connection.of(self.host, self.name, self.storage)

    def run(self, call: Call, jail: tuple[Connection, Launch] | None = None) -> bytes:
        """Run restic, and again while the repository is locked: 0.14 cannot wait by itself."""
        host = self.host
        deadline, seen = host.clock.monotonic() + self.lock_timeout, set()
        while True:
            try:
                return self._execute(call, jail)
            except ResticError as err:
                if (holder := locks.lock_holder(err)) is None:
                    raise
            who = f"PID {holder[0]} on {holder[1]}"
            if locks.remove_stale_locks(host, self.connection, *holder) and holder not in seen:
                self.say(f"removed the lock of {who}, which no longer runs")
            elif host.clock.monotonic() >= deadline:
                raise StorageError(
                    f"unable to {call.what} on storage '{self.name}': it is still locked by {who}."
                    f" Try again later; {_EXPIRY}"
                )
            else:
                if holder not in seen:
                    self.say(f"the repository is locked by {who}: waiting; {_EXPIRY}")
                host.clock.sleep(LOCK_INTERVAL)
            seen.add(holder)

    def read(self, call: Call, jail: tuple[Connection, Launch] | None = None) -> bytes:
        """Run a long read. A lock keeps a prune from moving the data, but is never waited for."""
        if not self._has_checked_cache:  # such a read cannot be repeated
            self.check_cache()
        if self._can_lock:
            try:
                return self._execute(call, jail)
            except ResticError as err:
                if locks.lock_holder(err) is None:
                    raise
        return self.run(replace(call, arguments=["--no-lock", *call.arguments]), jail)

    def record_damage(self, reason: str) -> None:
        """Stop pruning, and doubt all backups, until the maintenance has read all data."""
        now = int(self.host.clock.now())
        try:
            update_state(self.host.cfs, self.name, lambda state: state.after_failed_read(reason, now))
        except (CfsError, OSError) as err:  # the read's own error must still reach the user
            self.say(
                f"unable to record that storage '{self.name}' is damaged ({err}):"
                f" once /etc/pve is writable, run 'pvesm maintain {self.name} --verify-all 1'"
            )

    def check_cache(self) -> bool:
        """Evict the corrupt files from this node's cache; return whether there were any."""
        self._has_checked_cache = True
        try:
            return self.uses_cache and evict_corrupt_files(self.host.settings, self.name)
        except OSError as err:
            self.say(f"unable to check the cache of storage '{self.name}': {err}")
            return False

    def identify(self, timeout: float | None = QUERY_TIMEOUT) -> None:
        """Record the repository's ID, by which its storages share their damage. Also raises CfsError."""
        config = self.run(Call("read the repository's ID", ["cat", "config", "--no-lock"], timeout=timeout))
        if (match := re.search(rb'"id": *"(\w+)"', config)) is None:
            raise StorageError(f"'restic cat config' shows no ID for storage '{self.name}'")
        identity = match[1].decode()
        update_state(self.host.cfs, self.name, lambda state: replace(state, repository_id=identity))

    def _execute(
        self, call: Call, jail: tuple[Connection, Launch] | None, *, may_retry: bool = True
    ) -> bytes:
        connection, launch = jail or (self.connection, None)
        if not self.uses_cache:
            call = replace(call, arguments=["--no-cache", *call.arguments])
        try:
            return execute(connection, call, locks.new_hostname(self.host), launch)
        except ResticError as err:
            is_repeatable = may_retry and not (jail or call.consume or call.server)
            if err.is_damage and self.check_cache() and is_repeatable:
                return self._execute(call, jail, may_retry=False)
            if call.records_damage and err.is_damage:
                # Without restic's messages: they name the guest's files, and auditors see the record
                self.record_damage(f"a read on {self.host.node} has met corrupt or missing data")
            raise

    @cached_property
    def _can_lock(self) -> bool:
        """The repository may be full, read-only or in maintenance."""
        try:
            execute(
                self.connection,
                Call("take a lock", ["list", "keys"], timeout=QUERY_TIMEOUT),
                locks.new_hostname(self.host),
            )
        except ResticError:
            self.say("reading the repository without a lock")
            return False
        return True

    def read_catalog(self, *, is_writing: bool = False, timeout: float | None = QUERY_TIMEOUT) -> Catalog:
        """List the repository. The result of the attempt becomes the storage's status on this node.

        ``is_writing``: take a lock, and so wait for the maintenance and fail if nothing can be saved.
        """
        arguments = ["snapshots", "--json", *([] if is_writing else ["--no-lock"])]
        try:
            output = self._list_snapshots(Call("list the backups", arguments, timeout=timeout))
            try:
                catalog = parse_catalog(json.loads(output) or (), is_append_only=self.is_append_only)
            except (ValueError, LookupError, TypeError, AttributeError) as err:
                raise StorageError(f"restic's list of storage '{self.name}' is invalid: {err}") from err
        except StorageError as err:
            self._record_contact(str(err))
            raise
        self._record_contact("")
        self._backups = dict(catalog.backups)
        with suppress(CfsError, OSError, ResticError):  # the next listing tries again
            if not read_record(self.host.cfs, self.name).repository_id and self.host.cfs.quorate():
                self.identify(timeout)
        return catalog

    def _list_snapshots(self, call: Call) -> bytes:
        """restic only warns of a corrupt snapshot file. The first time, the cache may be at fault."""
        messages = [""]
        for _ in range(2):
            output = self.run(replace(call, warn=messages.append))
            if not skips_corrupt_snapshot(messages[-1]):
                return output
            self.check_cache()
        self.record_damage(f"a listing on {self.host.node} has met a corrupt snapshot file")
        self.say(
            f"storage '{self.name}' has a corrupt snapshot file, so backups may be missing from its list:"
            f" run 'pvesm maintain {self.name}'"
        )
        return output

    def backups(self) -> list[Backup]:
        """Return the backups as of the last `read_catalog`, with this object's changes. Oldest first."""
        known = self.read_catalog().backups if self._backups is None else self._backups
        return [each for each in known.values() if not each.deleted]

    def find(self, name: str) -> Backup:
        for backup in self.backups():
            if backup.name == name:
                return backup
        raise VolumeMissingError(f"volume '{self.name}:backup/{name}' does not exist")

    def publish(self, backup: Backup) -> None:
        """Make a complete snapshot a backup. Its ID may be abbreviated, as restic 0.14 reports it."""
        found = [
            each
            for each in self.read_catalog(timeout=None).unrecorded.items()
            if each[0].startswith(backup.snapshot)
        ]
        if len(found) != 1:
            raise StorageError(f"storage '{self.name}' does not list the new snapshot {backup.snapshot}")
        self.record([replace(backup, snapshot=found[0][0], tree=found[0][1])])

    def record(self, backups: Sequence[Backup]) -> None:
        """Save changed attributes."""
        for first in range(0, len(backups), RECORD_ENTRIES):
            batch = [
                replace(each, revision=each.revision + 1) for each in backups[first : first + RECORD_ENTRIES]
            ]
            arguments = [
                "backup",
                "--quiet",
                "--force",
                "--stdin",
                "--stdin-filename=record",
                f"--host={RECORD_TAG}",
            ]
            arguments += [f"--tag={tag}" for tag in (RECORD_TAG, *(each.to_tag() for each in batch))]
            self.run(Call("record the backups", arguments, stdin=b"\n"))
            if self._backups is not None:
                self._backups |= {each.name: each for each in batch}

    def delete(self, backups: Sequence[Backup]) -> None:
        """Mark backups as deleted; the next maintenance frees their space."""
        if self.is_append_only:
            raise StorageError(
                f"storage '{self.name}' is append-only: deleting backups is left to its server"
            )
        for backup in (each for each in backups if each.protected):
            raise StorageError(f"cannot remove protected volume 'backup/{backup.name}' on '{self.name}'")
        self.record([replace(each, deleted=True, notes="") for each in backups])

    def _record_contact(self, error: str) -> None:
        with suppress(OSError):
            record_contact(self.host.settings, self.name, error)
