"""Verifies a repository and frees the space of deleted backups. Both need it exclusively."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import pairwise
from typing import Any, Final

from quorate.backup.errors import BackupError
from quorate.backup.restic.adoption import adopt_snapshots
from quorate.config.backup.repository import DEFAULT_VERIFY_DAYS, RepositoryState
from quorate.storage.backends.restic.catalog import Catalog
from quorate.storage.backends.restic.damage_markers import Markers
from quorate.storage.backends.restic.process import Call, ResticError, summarize
from quorate.storage.backends.restic.records import plan_merge
from quorate.storage.backends.restic.repository import Repository
from quorate.storage.backends.restic.state import read_aliases, read_record, update_state
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages
from quorate.tasks import Upid, start_worker

DAY: Final = 86400
LOCK_TIMEOUT: Final = 6 * 3600.0
"""Seconds to wait for running backups."""
MAX_REPACK: Final = "10G"
"""Bounds the time for which pruning keeps backups waiting; the next run continues."""
MAX_ARGUMENTS: Final = 1000
MAX_PACKS: Final = 20
"""Damaged ones whose users are searched; each search walks all backups."""
MAX_NAMED: Final = 2000
"""With more damaged backups than fit the cluster's record, all count as doubtful."""
_ALL: Final = "1/1"
_PACK: Final = re.compile(r"(?:\bpack |Pack ID does not match, want |(?<!blob )<data/)([0-9a-f]{8,64})")
"""restic writes ``<data/ID>`` for both a pack file and a blob."""
_SNAPSHOT: Final = re.compile(r"^error.*<snapshot/([0-9a-f]{8,64})>", re.MULTILINE)
_DAMAGE: Final = re.compile(
    r"repository contains errors|LoadIndex returned errors|repository index is damaged"
)


def start_maintenance(
    repository: Repository, user: str, *, verify_all: bool = False, adopt: str = ""
) -> Upid:
    """``adopt``: ``complete`` or ``unproven``, for snapshots without a record. Raises TaskError."""
    work = _Maintenance(repository, verify_all or bool(adopt), adopt).run
    return start_worker("maintenance", repository.name, user, work, repository.host.settings)


def due_subsets(state: RepositoryState, days: int, now: int) -> range:
    """Return the subsets, of ``days``, to read now: one for each day since the last run, and at least one."""
    done = state.subsets_read if state.subsets == days and state.subsets_read < days else 0
    return range(done + 1, min(days, done + max(1, round((now - state.maintained) / DAY))) + 1)


def _clear_damage(before: RepositoryState, state: RepositoryState) -> RepositoryState:
    """Keep damage that was met after ``before``."""
    is_same = (state.failed_reads, state.damage_found) == (before.failed_reads, before.damage_found)
    return state.without_damage() if is_same else state


def _damaged_packs(messages: str) -> list[str]:
    """restic names a pack by its whole ID in some messages, and by a prefix in others."""
    names = sorted({*_PACK.findall(messages)})
    return [name for name, after in pairwise([*names, ""]) if not after.startswith(name)]


class _Maintenance:
    def __init__(self, repository: Repository, verify_all: bool, adopt: str) -> None:
        self._adopt = adopt
        self._repository, self._host, self._verify_all = repository, repository.host, verify_all
        self._now, self._say = int(self._host.clock.now()), self._host.out.line

    def run(self, _upid: object) -> None:
        repository = self._repository
        repository.say, repository.lock_timeout = self._say, LOCK_TIMEOUT
        self._update(attempted=self._now)
        try:
            repository.check_cache()
            catalog = repository.read_catalog()
            repository.identify()  # it may have been created again
            if not repository.is_append_only:
                self._forget(catalog.obsolete)  # first, since that is how damaged backups are removed
                self._forget(catalog.deletions)
            self._verify(catalog)
            if self._state().damage:
                raise BackupError(
                    "a read has met damage during the verification, so no space is freed:"
                    f" run 'pvesm maintain {repository.name}' again"
                )
            for name in self._damaged_aliases():
                raise BackupError(
                    f"storage '{name}' has met damage in this repository or in a copy of it,"
                    f" so no space is freed: run 'pvesm maintain {name}'"
                )
            if self._adopt:
                adopt_snapshots(repository, accept_unproven=self._adopt == "unproven")
            self._merge_records(catalog)
            if repository.is_append_only:
                self._say("the repository is append-only: freeing space is left to its server")
            else:
                self._prune()
        except (BackupError, StorageError) as err:
            self._update(error=str(err))
            raise
        self._update(maintained=self._now, error="")

    def _state(self) -> RepositoryState:
        return read_record(self._host.cfs, self._repository.name)

    def _damaged_aliases(self) -> dict[str, RepositoryState]:
        aliases = read_aliases(self._host.cfs, self._repository.name)
        return {name: state for name, state in aliases.items() if state.damage}

    def _reads_files_of(self, name: str, state: RepositoryState) -> bool:
        """The same ID is not enough: an intact copy proves nothing about the original."""
        address, storage = self._repository.connection.address, Storages(self._host).definitions().get(name)
        is_reachable = bool(address.scheme) or (storage is not None and storage.covers(self._host.node))
        return is_reachable and state.has_address(address.text)

    def _update(self, *, since: RepositoryState | None = None, **changes: Any) -> None:
        """``since``: change nothing if a read has met damage after that state."""
        address = self._repository.connection.address.text

        def change(state: RepositoryState) -> RepositoryState:
            if since is not None and state.failed_reads != since.failed_reads:
                return state
            return replace(state, address=address, **changes)

        update_state(self._host.cfs, self._repository.name, change)

    def _run(self, what: str, *arguments: str, records_damage: bool = True) -> None:
        def show(data: bytes) -> None:
            for line in filter(str.strip, data.decode("utf-8", "replace").splitlines()):
                self._say(f"  {line}")

        self._say(what)
        self._repository.run(Call(what, arguments, consume=show, records_damage=records_damage))

    def _forget(self, snapshots: Sequence[str]) -> None:
        for first in range(0, len(snapshots), MAX_ARGUMENTS):
            batch = snapshots[first : first + MAX_ARGUMENTS]
            self._run(f"forget {len(batch)} snapshot(s)", "forget", "--quiet", *batch)
        # It only warns of a snapshot that it could not remove
        if not snapshots:
            return
        catalog = self._repository.read_catalog()
        if left := {*snapshots} & {*catalog.obsolete, *catalog.records, *catalog.damage_markers.snapshots}:
            raise BackupError(
                f"the server has kept {len(left)} snapshot(s): if it forbids deleting, set 'append-only'"
            )

    def _merge_records(self, earlier: Catalog) -> None:
        repository = self._repository
        catalog = repository.read_catalog()
        for snapshot in catalog.unrecorded:
            self._say(f"snapshot {snapshot[:8]} is not recorded as complete: it stays, but is no backup")
        if advice := repository.adoption_advice():
            self._say(advice)
        merge = plan_merge(earlier, catalog, is_append_only=repository.is_append_only)
        try:
            if merge.rewrite:
                self._say(f"merge the records of {len(merge.rewrite)} backup(s)")
                repository.write_records(merge.rewrite)
        except ResticError as err:
            if not err.is_full:
                raise
            self._say("the repository is full: the next maintenance merges the records")
        else:
            self._forget(merge.forget)

    def _prune(self) -> None:
        try:
            self._run("free unused space", "prune", f"--max-repack-size={MAX_REPACK}")
        except ResticError as err:
            if not err.is_full:
                raise
            self._run(
                "free unused space without copying data",
                "prune",
                "--max-unused=unlimited",
                "--max-repack-size=0",
            )

    def _verify(self, catalog: Catalog) -> None:
        state = self._state()
        days = int(str(self._repository.storage.options.get("verify-days", DEFAULT_VERIFY_DAYS)))
        aliases = {
            name: each for name, each in self._damaged_aliases().items() if self._reads_files_of(name, each)
        }
        if self._verify_all or aliases or state.damage or catalog.damage_markers.active:
            subset = _ALL if self._verify_all or aliases else state.damaged_subset or _ALL
            self._check(subset, catalog, state)
            if self._state().failed_reads == state.failed_reads:
                self._clear_markers(catalog.damage_markers)
            for name, before in aliases.items():
                update_state(self._host.cfs, name, partial(_clear_damage, before))
            progress = {"verified": self._now, "subsets_read": 0} if subset == _ALL else {}
            self._update(
                since=state,
                damage="",
                damage_found=0,
                damaged=[],
                damaged_subset="",
                failed_reads=0,
                **progress,
            )
            return
        if not days:
            self._check("", catalog, state)
        started = state.round_started
        for number in due_subsets(state, days, self._now):
            started = self._now if number == 1 else started
            self._check(f"{number}/{days}", catalog, state)
            verified = started if number == days else state.verified
            self._update(subsets=days, subsets_read=number, round_started=started, verified=verified)

    def _clear_markers(self, markers: Markers) -> None:
        if self._repository.is_append_only:
            if markers.active:
                self._repository.clear_markers(markers.active)
        else:
            self._forget(markers.snapshots)

    def _check(self, subset: str, catalog: Catalog, before: RepositoryState) -> None:
        """``subset``: empty to read no data."""
        try:
            self._run(
                f"verify the structure, and part {subset} of the data" if subset else "verify the structure",
                "check",
                *([f"--read-data-subset={subset}"] if subset else []),
                records_damage=False,
            )
        except ResticError as err:
            if not (_DAMAGE.search(err.messages) or err.is_damage):
                raise
            reason = summarize(err.messages)
            if files := sorted({f"snapshots/{each}*" for each in _SNAPSHOT.findall(err.messages)}):
                reason += (
                    f". Replace the empty or corrupt files with intact copies, or move them out of the"
                    f" repository: {' '.join(files[:MAX_PACKS])}. Then run"
                    f" 'pvesm maintain {self._repository.name} --adopt complete'"
                )
            self._update(
                since=before,
                damage=reason,
                damage_found=self._now,
                damaged=[],
                damaged_subset=subset,
                failed_reads=0,
            )
            self._repository.mark_damaged()
            packs = _damaged_packs(err.messages)
            names = [] if "error for tree" in err.messages else self._users_of(packs, catalog)
            self._update(damaged=names if len(names) <= MAX_NAMED else [])
            for line in (
                *(f"pack {pack}" for pack in packs),
                *(f"{self._repository.name}:backup/{name}" for name in names),
            ):
                self._say(f"damaged: {line}")
            affected = f"{len(names)} backup(s) are affected" if names else "any backup may be affected"
            raise BackupError(f"the repository is damaged, and {affected}: {reason}") from err

    def _users_of(self, packs: Sequence[str], catalog: Catalog) -> list[str]:
        """Return the backups with files in these packs; none unless that is known for each pack."""
        snapshots: set[str] = set()
        for pack in packs if len(packs) <= MAX_PACKS else ():
            try:
                found = self._repository.run(
                    Call(
                        "find the affected backups",
                        ["find", "--no-lock", "--json", "--pack", pack],
                        records_damage=False,
                    )
                )
            except ResticError as err:
                self._say(str(err))
                return []
            if not (users := re.findall(r'"snapshot":"([0-9a-f]{64})"', found.decode("utf-8", "replace"))):
                return []  # it may hold directories, which this search does not report
            snapshots.update(users)
        return [each.name for each in catalog.backups.values() if each.snapshot in snapshots]
