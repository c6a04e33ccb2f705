"""Runs restic on a container's files in the same jail as tar, and within the container's ID map."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from quorate.backup.errors import BackupError
from quorate.backup.restic.relay import relayed
from quorate.base.errors import raising
from quorate.guests.lxc.config.idmap import IdMap
from quorate.guests.lxc.jail.confined import Provisions, jailed
from quorate.storage.backends.restic.connection import FILE_SECRETS, Connection
from quorate.storage.backends.restic.process import Child, Launch, Stdio

ROOTFS: Final = "/rootfs"
"""The container's files, in the jail and in the snapshot."""
_NETWORK_FILES: Final = ("/etc/hosts", "/etc/resolv.conf", "/etc/ssl/certs/ca-certificates.crt")
CACHE, _SECRETS = "/cache", "/etc/restic-"


@contextmanager
def restic_jail(
    connection: Connection, root: Path, ids: IdMap, files: Mapping[str, bytes]
) -> Iterator[tuple[Connection, Launch]]:
    """Yield the argument for `Repository.run`. ``files``: further ones, by path. Raises BackupError."""
    cache = connection.cache.with_name("jail-{}-{}".format(*ids.root))
    provided = {
        **files,
        **{
            _SECRETS + key: f"{text}\n".encode()
            for key, text in connection.secrets.items()
            if key in FILE_SECRETS
        },
        "/etc/passwd": b"root:x:0:0::/:/bin/sh\n",  # ssh insists on an entry
    }

    def launch(
        argv: Sequence[str], environment: Mapping[str, str], stdio: Stdio
    ) -> AbstractContextManager[Child]:
        provisions = Provisions(ROOTFS, provided, environment)
        return jailed(root, ids, argv, stdio, accounts=False, extra={CACHE: cache}, provisions=provisions)

    with ExitStack() as stack:
        with raising(BackupError, OSError):
            for name in _NETWORK_FILES:
                with suppress(FileNotFoundError):
                    provided[name] = Path(name).read_bytes()
            cache.mkdir(mode=0o700, parents=True, exist_ok=True)
            os.chown(cache, *ids.root)
            if not connection.address.scheme:
                connection = stack.enter_context(relayed(connection))
        yield replace(connection, cache=Path(CACHE), files=_SECRETS), launch
