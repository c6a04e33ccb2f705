"""Renewing the key that signs login tickets (pvecm 4.6): once a day, under a cluster-wide lock.

Needs root and quorum. Making the first key is part of setting up a node, in `quorate.cluster`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from functools import lru_cache
from typing import Final

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
    load_pem_public_key,
)

from quorate.access.clocks import is_clock_agreed, other_clocks
from quorate.access.tickets import GRACE, KEY_LIFETIME, LIFETIME
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs, CfsError, HeldLock, is_outage

LOCK: Final = "authkey"
PUBLIC: Final = "authkey.pub"
OLD_PUBLIC: Final = "authkey.pub.old"
PRIVATE: Final = "priv/authkey.key"
KEY_BITS: Final = 2048


def needs_rotation(
    public_mtime: float | None, old_mtime: float | None, now: float, others: Collection[float] = ()
) -> bool:
    """Whether this node makes a new key: daily, for as long as the cluster lives.

    The files' times and ``now`` in seconds, None for a missing file; ``others``: the clocks of the other
    nodes that are online. A node whose clock is wrong renews nothing, or it and the others would do so in
    turns, each finding the other's key too old or dated in the future, and every login would end at once.
    """
    if public_mtime is None:
        return True
    if not is_clock_agreed(now, others):
        return False
    if public_mtime - now > GRACE:
        # Made by a clock that was ahead, or this one was just set back. The previous key tells: had it been
        # replaced by the present time, renewing the new one at once would end the logins of both.
        just_made = old_mtime is not None and old_mtime - now <= GRACE and public_mtime - old_mtime < LIFETIME
        return not just_made
    return now - public_mtime >= KEY_LIFETIME


def rotate_if_due(settings: Settings, clock: Callable[[], float] = time.time) -> bool:
    """Create a new key when one is due; return whether it did. Raises `CfsError`.

    Losing the file system or quorum, before or during the check, is no error: pmxcfs reports that itself, and
    the next call completes an interrupted rotation.
    """
    cfs = Cfs(settings)
    try:
        if not cfs.quorate() or not _is_due(cfs, settings, clock()):
            return False
        with cfs.lock(LOCK) as held:
            if not _is_due(cfs, settings, clock()):
                return False
            _rotate(cfs, held)
    except CfsError as err:
        if is_outage(cfs, err):
            return False
        raise
    return True


def replace_now(settings: Settings) -> None:
    """Make a new key, and forget the old one: all tickets end. Raises `CfsError`."""
    cfs = Cfs(settings)
    with cfs.lock(LOCK) as held:
        _rotate(cfs, held)
        cfs.remove(OLD_PUBLIC)


def _is_due(cfs: Cfs, settings: Settings, now: float) -> bool:
    public, old = _mtime(cfs, PUBLIC), _mtime(cfs, OLD_PUBLIC)
    if public is not None and not _is_pair(cfs):
        return True  # a renewal broke off between its two halves: nobody can log in
    # The other nodes are looked at only when the answer depends on them.
    return needs_rotation(public, old, now) and needs_rotation(public, old, now, other_clocks(settings))


def _mtime(cfs: Cfs, path: str) -> float | None:
    try:
        return (cfs.root / path).stat().st_mtime
    except FileNotFoundError:
        return None
    except OSError as err:
        raise CfsError(f"unable to look at '{cfs.root / path}' - {err.strerror}") from err


def _rotate(cfs: Cfs, held: HeldLock) -> None:
    """The order keeps every ticket verifiable: the old public key is in place before anything changes."""
    key = rsa.generate_private_key(65537, KEY_BITS)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    # What has signed the present tickets, also where the public key is already another one's
    before = _public_half(_read(cfs, PRIVATE)) or _read(cfs, PUBLIC)
    held.remaining()
    if before is not None:
        cfs.write(OLD_PUBLIC, before)
    try:
        cfs.write(PUBLIC, public)
    except CfsError:
        if before is not None:
            cfs.write(PUBLIC, before)
        raise
    try:
        cfs.write(PRIVATE, private, mode=0o600)
    except CfsError:
        # Without its private half the new key is useless: the next attempt starts from nothing.
        cfs.remove(PUBLIC)
        cfs.remove(OLD_PUBLIC)
        raise


def _is_pair(cfs: Cfs) -> bool:
    """Whether what is signed with the private key can be verified with the public one."""
    half, public = _public_half(_read(cfs, PRIVATE)), _read(cfs, PUBLIC)
    try:
        return half is not None and load_pem_public_key(public or b"") == load_pem_public_key(half)
    except ValueError:
        return False


@lru_cache(maxsize=1)
def _public_half(private: bytes | None) -> bytes | None:
    """None where this is no key. Reading one takes a tenth of a second."""
    try:
        key = load_pem_private_key(private or b"", password=None)
    except ValueError:
        return None
    return key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


def _read(cfs: Cfs, path: str) -> bytes | None:
    try:
        return cfs.read(path)
    except FileNotFoundError:
        return None
