"""Check cloud-init options when they are set, and find stored ones that do not work. Pure.

No message quotes a key or a password.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Mapping
from typing import Final

from quorate.guests.qemu.cloud_init import PASSWORD_HASH, is_windows, kind_of, ssh_keys

CHECKED_KEYS: Final = ("citype", "sshkeys")
PRIVATE_KEY_STORED: Final = "a private key is stored: set the public key instead, and replace that key pair"

_KEY_TYPE: Final = r"(?:ssh|ecdsa|sk)-[\w@.-]+"
_KEY_OPTIONS: Final = r'(?:[^\s"]|"(?:[^"\\]|\\.)*+")++'
_PUBLIC_KEY: Final = re.compile(
    rf"(?:{_KEY_OPTIONS}[ \t]+)??(?P<type>{_KEY_TYPE})[ \t]+(?P<blob>[A-Za-z0-9+/=]+)(?:[ \t].*)?"
)
_PRIVATE_KEY: Final = re.compile(r"PRIVATE KEY( BLOCK)?-----|SSH2 ENCRYPTED PRIVATE KEY|PuTTY-User-Key-File")


def check_value(key: str, value: str) -> None:
    """Raise ValueError if the stored form of a cloud-init option cannot work."""
    if key == "sshkeys":
        _check_ssh_keys(ssh_keys({key: value}))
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
    return any(_PRIVATE_KEY.search(line) for line in ssh_keys(conf))


def _check_ssh_keys(lines: list[str]) -> None:
    if any(_PRIVATE_KEY.search(line) for line in lines):
        raise ValueError("this is a private key: give the public key, which is in the file ending in .pub")
    if any("PUBLIC KEY" in line and line.startswith("----") for line in lines):
        raise ValueError("the key is not in OpenSSH's format: convert it with 'ssh-keygen -i -f FILE'")
    for number, line in enumerate((line for line in lines if not line.startswith("#")), 1):
        match = _PUBLIC_KEY.fullmatch(line)
        if match is None:
            raise ValueError(
                f"key {number} is not an OpenSSH public key: expected one line per key, such as"
                " 'ssh-ed25519 AAAA... comment'"
            )
        if not _is_complete(match["type"], match["blob"]):
            raise ValueError(f"key {number} is damaged: check that it is complete and on a single line")


def _is_complete(key_type: str, blob: str) -> bool:
    """A key is a sequence of strings, each after its length; the first is the type (RFC 4253, 6.6)."""
    try:
        data = base64.b64decode(blob, validate=True)
    except ValueError:
        return False
    if not data.startswith(len(key_type).to_bytes(4) + key_type.encode()):
        return False
    if "-cert-" in key_type:  # certificates also have fields without a length
        return True
    position = fields = 0
    while position < len(data):
        position += 4 + int.from_bytes(data[position : position + 4])
        fields += 1
    return position == len(data) and fields > 1
