"""Connects a storage to its repository, creating that if there is none. Raises StorageError, CfsError."""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from dataclasses import replace
from posixpath import dirname
from typing import Final

from quorate.base.errors import raising
from quorate.base.process.commands import CommandError
from quorate.cfs.client import Cfs
from quorate.config.backup.repository import Address, RepositoryState, state_path
from quorate.config.storage import Storage
from quorate.node.host import Host
from quorate.storage.backends.restic.connection import (
    SECRETS,
    address_of,
    clean_secret,
    read_secrets,
    secret_path,
)
from quorate.storage.backends.restic.process import QUERY_TIMEOUT, Call, ResticError
from quorate.storage.backends.restic.repository import Repository
from quorate.storage.backends.restic.state import (
    hand_over_damage,
    read_state as read_state,
    write_state as write_state,
)
from quorate.storage.names import StorageError

_SCHEMES: Final = {
    **dict.fromkeys(("ssh-key", "known-hosts"), ("sftp",)),
    **dict.fromkeys(("username", "secret", "ca-cert"), ("rest", "s3")),
    "region": ("s3",),
}
"""The options that only some repositories use."""
_NO_REPOSITORY: Final = ("Is there a repository", "The specified bucket does not exist")
"""restic 0.17 and later keep retrying a missing bucket, although ``init`` creates it."""
_PENDING: Final = "pending-password"
"""A generated password. It outlives a failed add, which may already have created the repository."""


def check_applicable(address: Address, options: Mapping[str, object]) -> None:
    for key, schemes in _SCHEMES.items():
        if key in options and address.scheme not in schemes:
            raise StorageError(f"'{key}' applies only to {' and '.join(schemes).upper()} repositories")


def connect(host: Host, name: str, storage: Storage, given: Mapping[str, str]) -> None:
    """Store the secrets, and open the repository. Those of a lost definition of it are used again."""
    address, cfs = address_of(storage), host.cfs
    check_applicable(address, given)
    if not storage.covers(host.node):
        raise StorageError("add a restic storage on one of the nodes that use it")
    if read_state(cfs, name).address != address.text:
        disconnect(host, name, is_password_saved=False)
        now = int(host.clock.now())
        write_state(cfs, name, RepositoryState(address=address.text, attempted=now, maintained=now))
    known = {**read_secrets(cfs, name), **given}
    if address.scheme == "sftp":
        if "PRIVATE KEY" not in known.get("ssh-key", ""):
            raise StorageError(
                "SFTP needs 'ssh-key': a private key without a passphrase that the server accepts"
            )
        known["known-hosts"] = known.get("known-hosts") or _scan_host_keys(host, address)
    generated = _generate_password(cfs, name)
    _write_secrets(cfs, name, {"password": generated, **known})
    repository = Repository(host, name, storage)
    try:
        repository.read_catalog()
    except ResticError as err:
        if "wrong password" in err.messages and "password" not in known:
            raise StorageError("the repository already exists: give its password ('--password -')") from err
        if not any(sign in err.messages for sign in _NO_REPOSITORY):
            raise
        if "password" not in known:
            _write_secrets(cfs, name, {_PENDING: generated})
        # It refuses to touch a repository that exists
        repository.run(Call("create the repository", ["init"], timeout=QUERY_TIMEOUT))
        host.out.line(f"created a new repository at '{address.text}'")
        repository.read_catalog()


def drop_pending_password(cfs: Cfs, name: str) -> None:
    cfs.remove(secret_path(name, _PENDING))


def replace_secrets(host: Host, name: str, storage: Storage, given: Mapping[str, str]) -> None:
    """Keep new secrets only if they open the repository. The stored password is never replaced untested."""
    check_applicable(address_of(storage), given)
    cfs, old = host.cfs, read_secrets(host.cfs, name)
    files = {key: value for key, value in given.items() if key != "password" or key not in old}
    with ExitStack() as undo:
        undo.callback(_write_secrets, cfs, name, {key: old.get(key, "") for key in files})
        _write_secrets(cfs, name, files)
        repository = Repository(host, name, storage)
        tried = {
            **repository.connection.secrets,
            **{key: clean_secret(text) for key, text in given.items() if text},
        }
        repository.connection = replace(repository.connection, secrets=tried)
        repository.run(Call("use the new credentials", ["cat", "config", "--no-lock"], timeout=QUERY_TIMEOUT))
        _write_secrets(cfs, name, given)
        undo.pop_all()
    repository.read_catalog()


def disconnect(host: Host, name: str, *, is_password_saved: bool) -> None:
    """Delete a storage's files, but not what may be the only copy of its password."""
    cfs, path = host.cfs, secret_path(name, "password")
    if not is_password_saved:
        with suppress(FileNotFoundError):
            cfs.write(kept := f"{path}.{host.clock.now():.0f}", cfs.read(path), mode=0o600)
            host.out.warning(f"the repository's password is kept in /etc/pve/{kept}: its backups need it")
    hand_over_damage(cfs, name)
    for file in (state_path(name), *(secret_path(name, key) for key in SECRETS)):
        cfs.remove(file)


def recovery_sheet(cfs: Cfs, name: str, storage: Storage) -> str:
    """Return what an admin needs to reach the backups after the cluster is lost."""
    stored, address = read_secrets(cfs, name), address_of(storage).text
    options = {key: storage.options[key] for key in ("username", "region") if key in storage.options}
    files = [key for key in ("secret", "ssh-key", "ca-cert") if key in stored]
    words = [
        f"--{key} {shlex.quote(str(value))}" for key, value in {"repository": address, **options}.items()
    ]
    words += [f"--{key} FILE" for key in files]
    return "\n".join(
        (
            f"Recovery sheet for storage '{name}'. Keep it outside this cluster.",
            "Without the password, nobody can read the backups.",
            f"  repository: {address}",
            f"  password:   {stored.get('password', '')}",
            "On a new host:",
            f"  pvesm add restic {name} {' '.join(words)} --password -",
            *(
                []
                if storage.options.get("password-saved")
                else [f"Once it is safe: pvesm set {name} --password-saved 1"]
            ),
        )
    )


def _generate_password(cfs: Cfs, name: str) -> str:
    try:
        return cfs.read(secret_path(name, _PENDING)).decode()
    except FileNotFoundError:
        return "-".join(secrets.token_hex(2) for _ in range(10))


def _write_secrets(cfs: Cfs, name: str, values: Mapping[str, str]) -> None:
    cfs.make_directory(dirname(secret_path(name)))
    for key, value in values.items():
        if "\0" in value:
            raise StorageError(f"'{key}' is not UTF-8 text: save it again in that encoding")
        if text := clean_secret(value):
            cfs.write(secret_path(name, key), f"{text}\n".encode(), mode=0o600)
        else:
            cfs.remove(secret_path(name, key))


def _scan_host_keys(host: Host, address: Address) -> str:
    with raising(StorageError, CommandError):
        scan = host.run(["ssh-keyscan", "-T", "20", "-p", str(address.port), address.host], check=False)
    if "getaddrinfo" in scan.stderr:
        raise StorageError(f"'{address.host}' does not resolve: add it to DNS or to /etc/hosts on each node")
    if not (keys := scan.stdout).strip():
        raise StorageError(f"no SSH server responds at {address.host}, port {address.port}")
    host.out.line(f"trusting the present host keys of {address.host}")
    return keys
