"""Prepares root's password hash, authorized keys and SSH host keys for a new container."""

from __future__ import annotations

import re
import secrets
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from quorate.access.crypt import CryptError, hash_password
from quorate.base.commands import CommandError, start
from quorate.guests.lxc.setup.inputs import Identity
from quorate.guests.power import GuestError
from quorate.guests.ssh_keys import check_public_keys
from quorate.node.host import Host
from quorate.storage.stall import has_exited, kill_process

KEY_TYPES: Final = ("rsa", "ecdsa", "ed25519")
KEY_TIMEOUT: Final = 120.0
"""An RSA key takes a second, but the time varies widely."""

_HASH: Final = re.compile(r"\$(?:[156y]|2[abxy]?)\$[./\w=]+(?:\$[./\w]+){1,2}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Logins:
    """How root logs in to a new container."""

    password_hash: str = field(default="*", repr=False)
    keys: tuple[str, ...] = ()


def password_hash(password: str | None) -> str:
    """Hash a password, unless it is a hash already. Raises ValueError."""
    if password is None or _HASH.fullmatch(password):
        return password or "*"
    try:
        return hash_password(password, sha512=True)
    except CryptError as err:
        raise ValueError(str(err)) from err


def public_keys(text: str | None) -> tuple[str, ...]:
    """Return the keys of an authorized_keys file, without comment lines. Raises ValueError."""
    lines = [line.strip() for line in (text or "").removeprefix("\ufeff").splitlines() if line.strip()]
    check_public_keys(lines)
    return tuple(line for line in lines if not line.startswith("#"))


@contextmanager
def preparing_identity(host: Host, hostname: str, logins: Logins) -> Iterator[Callable[[bool], Identity]]:
    """Generate host keys in the background while the template is unpacked. Raises GuestError.

    Yields a function whose argument says whether the container needs the keys; only then it waits for them.
    """
    with ExitStack() as stack:
        run = host.settings.at("/run")  # in memory
        run.mkdir(exist_ok=True)
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pve-host-keys-", dir=run)))
        generators: list[subprocess.Popen[bytes]] = []
        for kind in KEY_TYPES:
            file = directory / f"ssh_host_{kind}_key"
            try:
                process = start(
                    ["ssh-keygen", "-q", "-t", kind, "-N", "", "-C", f"root@{hostname}", "-f", str(file)]
                )
            except CommandError as err:
                raise GuestError(f"unable to generate SSH host keys: {err}") from err
            stack.callback(kill_process, process)
            generators.append(process)

        def identity(with_host_keys: bool) -> Identity:
            for kind, process in zip(KEY_TYPES, generators, strict=True):
                if with_host_keys and not (has_exited(process, KEY_TIMEOUT) and process.returncode == 0):
                    raise GuestError(f"ssh-keygen failed to generate an {kind} host key in '{run}'")
            files = directory.iterdir() if with_host_keys else ()
            return Identity(
                password_hash=logins.password_hash,
                authorized_keys=logins.keys,
                host_keys={file.name: file.read_text() for file in files},
                day=int(host.clock.now() // 86400),
                seed=secrets.randbits(32),
            )

        yield identity
