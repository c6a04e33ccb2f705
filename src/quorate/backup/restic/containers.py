"""Saves a container's files in a repository, and restores them. Raises QuorateError."""

from __future__ import annotations

import json
import os
import posixpath
import re
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final

from quorate.backup.container.tools import Tree
from quorate.backup.errors import BackupError
from quorate.backup.restic import special_files
from quorate.backup.restic.jail import CACHE, ROOTFS, restic_jail
from quorate.backup.restic.store import MANIFEST, META, StoredBackup
from quorate.backup.restic.upload import Summary, Upload
from quorate.guests.lxc.config.idmap import IdMap
from quorate.guests.lxc.jail.confined import printable, run_confined
from quorate.guests.lxc.jail.unpack import SKIP_ADVICE, Destination, Guard, no_space_error
from quorate.storage.backends.restic.process import MAX_MESSAGES, Call, ResticError
from quorate.storage.stall import Watchdog, process_counters
from quorate.storage.transfer.streams import write_all

VERSION: Final = 1
CONFIG_FILE, FIREWALL_FILE = "pct.conf", "pct.fw"
_SKIPPED_FILE: Final = re.compile(
    r"ignoring error for .*(operation not (permitted|supported)|invalid argument|no such file or directory)"
    r"|Fatal: There were \d+ errors|"
)


def save_tree(upload: Upload, config: bytes, firewall: bytes, tree: Tree) -> Summary:
    manifest = {"version": VERSION, "id": secrets.token_hex(16)}
    manifest |= _confined(tree.root, tree.ids, special_files.find_special_files)
    files = {CONFIG_FILE: config, FIREWALL_FILE: firewall, MANIFEST: json.dumps(manifest).encode()}
    excluded = [_literal(f"{root}/lost+found") for root in tree.volume_roots]
    for pattern in (each.rstrip("/") or "/?*" for each in upload.options.exclude_paths):
        excluded.append(
            ROOTFS + (pattern if pattern.startswith("/") else f"/**/{pattern}").replace("[!", "[^")
        )
    # Each path that is named adds its file system to the allowed ones
    arguments = [*(f"--exclude={pattern}" for pattern in excluded), "--one-file-system", f"/{META}", ROOTFS]
    arguments += [ROOTFS + path for path in tree.other_devices]
    meta = {f"/{META}/{name}": content for name, content in files.items()}
    with restic_jail(upload.repository.connection, tree.root, tree.ids, meta) as jail:
        return upload.run("/", arguments, upload.parent(), jail=jail)


class StoredContainer:
    """Implements `restore.SavedContainer`."""

    def __init__(self, stored: StoredBackup) -> None:
        if stored.is_vm:
            raise BackupError("the archive is a VM's backup: restore it with 'qmrestore'")
        self._stored, self._out, self.name = stored, stored.repository.host.out, str(stored)
        self.config, self.firewall = stored.file(CONFIG_FILE), stored.file(FIREWALL_FILE)
        try:
            manifest = json.loads(stored.file(MANIFEST))
            if manifest["version"] != VERSION:
                raise ValueError("it is of a later version, so upgrade this node")
            self._sparse = {tuple(map(str, each["paths"])): each for each in manifest["sparse"]}
            self._links = dict(manifest["links"])
        except (ValueError, LookupError, TypeError, RecursionError) as err:
            raise BackupError(f"unable to read the backup's manifest: {err}") from err

    def unpack(self, target: Destination, bwlimit: int, *, ignore_errors: bool) -> None:
        for path in {posixpath.dirname(each) for each in self._list(target.existing)} & {*target.existing}:
            raise BackupError(
                f"the backup has files in '{path}', which is not a new volume, and restic would overwrite"
                " what is there: choose new volumes with 'rootfs' and 'mpN'"
            )
        sparse = list(self._saved_sparse_files())
        excluded = [
            f"{ROOTFS}/dev/*",
            *map(_literal, target.existing),
            *(_literal(path) for paths, _ in sparse for path in paths),
        ]
        try:
            self._restore(
                target, [f"--limit-download={bwlimit}", *(f"--exclude={each}" for each in excluded)]
            )
        except ResticError as err:
            self._judge(err, ignore_errors=ignore_errors)
        for paths, file in sparse:
            self._restore_sparse(target, paths, file, bwlimit)
        kept = tuple(f"{path}/" for path in target.existing)
        if links := {path: text for path, text in self._links.items() if not path.startswith(kept)}:
            _confined(target.root, target.id_map, partial(special_files.repair_links, links))

    def _call(self, command: str, *arguments: str, **options: Any) -> Call:
        stored = self._stored
        return Call(f"read '{stored.name}'", [command, stored.backup.snapshot, *arguments], **options)

    def _restore(self, target: Destination, options: Sequence[str]) -> None:
        repository, guard = self._stored.repository, Guard(self._out, target, None)

        def check(pid: int) -> None:
            written = re.search(r"wchar: (\d+)", "".join(process_counters(pid)))
            guard.check(pid, int(written[1]) if written else 0)

        call = self._call(
            "restore",
            "--quiet",
            "--target=/",
            f"--exclude=/{META}",
            f"--exclude={CACHE}",
            *options,
            tick=check,
        )
        with restic_jail(repository.connection, target.root, target.id_map, {}) as jail:
            repository.read(call, jail)

    def _judge(self, error: ResticError, *, ignore_errors: bool) -> None:
        """As with tar, a file that cannot be created may be skipped, but never damage or a full volume."""
        if re.search("no space left|quota exceeded", error.messages):
            raise no_space_error() from error
        lines = error.messages.splitlines()
        if not (
            error.status == 1
            and 0 < len(error.messages) < MAX_MESSAGES
            and all(map(_SKIPPED_FILE.fullmatch, lines))
        ):
            raise error
        if not ignore_errors:
            raise BackupError(
                f"some files could not be created ({printable(lines[0], 300)}). {SKIP_ADVICE}"
            ) from error
        self._out.warning(str(error))

    def _list(self, paths: Sequence[str]) -> set[str]:
        """Return those of the paths that the backup has, and the entries of the directories among them."""
        if not paths:
            return set()
        lines = self._stored.repository.read(self._call("ls", "--json", *(ROOTFS + path for path in paths)))
        return {json.loads(line).get("path", "").removeprefix(ROOTFS) for line in lines.splitlines()}

    def _saved_sparse_files(self) -> Iterator[tuple[list[str], Mapping[str, Any]]]:
        """The manifest also names those that were excluded."""
        saved = self._list([path for group in self._sparse for path in group])
        for group, file in self._sparse.items():
            if present := [path for path in group if path in saved and not path.startswith("/dev/")]:
                yield present, file

    def _restore_sparse(
        self, target: Destination, paths: Sequence[str], file: Mapping[str, Any], bwlimit: int
    ) -> None:
        (reader, writer), name = os.pipe(), printable(paths[0], 300)
        self._out.line(f"restoring the sparse file '{name}'")
        call = self._call(
            "dump", f"--limit-download={bwlimit}", ROOTFS + paths[0], consume=partial(write_all, writer)
        )
        with ThreadPoolExecutor(1) as pool:
            dump = pool.submit(self._stored.repository.read, call)
            dump.add_done_callback(lambda _: os.close(writer))
            try:
                write = partial(special_files.write_sparse_file, reader, paths, file)
                size = _confined(target.root, target.id_map, write, reader)
            finally:
                os.close(reader)
            dump.result()
        if size != file.get("size"):
            raise BackupError(f"'{self.name}' is damaged: '{name}' has {size} of {file.get('size')} bytes")


def _confined(root: Path, ids: IdMap, work: Callable[[], object], *keep: int) -> Any:
    watchdog = Watchdog("access to the container's files")
    return run_confined(
        root, ids, work, timeout=None, keep=keep, watch=lambda pid: watchdog.check(process_counters(pid))
    )


def _literal(path: str) -> str:
    return ROOTFS + re.sub(r"[*?\[\]\\]", r"\\\g<0>", path)
