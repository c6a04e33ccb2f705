"""Checks the SSH public keys that a user gives to a guest. Pure. No message quotes a key."""

from __future__ import annotations

import base64
import re
from typing import Final

_KEY_TYPE: Final = r"(?:ssh|ecdsa|sk)-[\w@.-]+"
_KEY_OPTIONS: Final = r'(?:[^\s"]|"(?:[^"\\]|\\.)*+")++'
_PUBLIC_KEY: Final = re.compile(
    rf"(?:{_KEY_OPTIONS}[ \t]+)??(?P<type>{_KEY_TYPE})[ \t]+(?P<blob>[A-Za-z0-9+/=]+)(?:[ \t].*)?"
)
PRIVATE_KEY: Final = re.compile(r"PRIVATE KEY( BLOCK)?-----|SSH2 ENCRYPTED PRIVATE KEY|PuTTY-User-Key-File")


def check_public_keys(lines: list[str]) -> None:
    """Raise ValueError unless each line is a comment or a complete key in OpenSSH's format."""
    if any(PRIVATE_KEY.search(line) for line in lines):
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
