"""Check cloud-init options when they are set, and find stored ones that do not work. Pure.

No message quotes a key or a password.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from quorate.guests.core.config.ssh_keys import PRIVATE_KEY, check_public_keys
from quorate.guests.qemu.cloudinit.cloud_init import PASSWORD_HASH, is_windows, kind_of, ssh_keys

CHECKED_KEYS: Final = ("citype", "sshkeys")
PRIVATE_KEY_STORED: Final = "a private key is stored: set the public key instead, and replace that key pair"


def check_value(key: str, value: str) -> None:
    """Raise ValueError if the stored form of a cloud-init option cannot work."""
    if key == "sshkeys":
        check_public_keys(ssh_keys({key: value}))
    elif key == "citype":
        kind_of({key: value})


def check_plain_password(password: str) -> None:
    """Raise ValueError unless a password can be stored for Windows, where it is not hashed."""
    if PASSWORD_HASH.fullmatch(password):
        raise ValueError("Windows cannot use a hash: give the password itself")
    if not password.isprintable() or password != password.strip() or re.fullmatch(r'".*"', password):
        raise ValueError(
            "a password for Windows is stored as it is, so it cannot contain control characters, start or end"
            " with a space, or be enclosed in double quotes"
        )


def stored_problems(conf: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each harmful value that older versions accepted or stored."""
    if has_private_key(conf):
        yield f"'sshkeys': {PRIVATE_KEY_STORED}"
    if is_windows(conf) and PASSWORD_HASH.fullmatch(conf.get("cipassword", "")):
        yield "'cipassword' is stored as a hash, which Windows cannot use: set it again"


def has_private_key(conf: Mapping[str, str]) -> bool:
    """Return whether ``sshkeys`` contains a private key."""
    return any(PRIVATE_KEY.search(line) for line in ssh_keys(conf))
