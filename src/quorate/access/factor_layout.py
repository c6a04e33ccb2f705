"""Reads all formats of ``priv/tfa.cfg``, and writes the current one (pvecm 7.6). Pure.

A single unknown key makes Proxmox VE reject the whole file, and thus every login. So quorate adds no keys of
its own. Keys written by newer nodes are preserved.
"""

from __future__ import annotations

import base64
import binascii
import json
import re
from typing import Any, Final

from quorate.access.totp import TotpError, TotpKey
from quorate.base.errors import QuorateError

TOTP: Final = "totp"
RECOVERY: Final = "recovery"
WEBAUTHN: Final = "webauthn"
KINDS: Final = ("totp", "recovery", "u2f", "webauthn", "yubico")
TOTP_LOCKED: Final = "totp-locked"
LOCKED_UNTIL: Final = "tfa-locked-until"

_OLD_LINE: Final = re.compile(r"([^:\s]+):([a-z0-9]+):([A-Za-z0-9+/=]*)")


class FactorError(QuorateError):
    """A change was refused or the file cannot be used; the text holds no secret."""


def parse(text: str) -> dict[str, Any]:
    """Return the content in the current format, always with a ``users`` key. Raises `FactorError`."""
    text = text.removeprefix("\ufeff").strip()
    if not text:
        return {"users": {}}
    if _OLD_LINE.fullmatch(text.partition("\n")[0].strip()):
        return {"users": _from_lines(text)}
    try:
        content = json.loads(text)
    except ValueError as err:
        where = f" in line {err.lineno}: {err.msg}" if isinstance(err, json.JSONDecodeError) else ""
        raise FactorError(f"priv/tfa.cfg is not JSON{where}") from err
    users = content.get("users", {}) if isinstance(content, dict) else None
    if not isinstance(users, dict) or not all(isinstance(user, dict) for user in users.values()):
        raise FactorError("priv/tfa.cfg does not hold users and their factors")
    return {**content, "users": {user: _flattened(stored) for user, stored in users.items()}}


def to_text(content: dict[str, Any], now: float) -> str:
    """Serialize the content. Empty and default values are omitted, as Proxmox VE's readers expect."""
    users = {user: _brief(stored, now) for user, stored in sorted(content["users"].items())}
    kept = {user: stored for user, stored in users.items() if stored}
    return json.dumps({**content, "users": kept}, separators=(",", ":"), ensure_ascii=False)


def _flattened(stored: dict[str, Any]) -> dict[str, Any]:
    """Version 0.1 nested id, description and date of each entry in an object ``info``."""
    result = dict(stored)
    for kind in KINDS:
        entries = stored.get(kind)
        if isinstance(entries, list):
            result[kind] = [_flat_entry(entry) for entry in entries]
    recovery = stored.get(RECOVERY)
    if isinstance(recovery, dict) and recovery.keys() & {"enable", "description"}:
        recovery = dict(recovery)
        recovery.pop("description", None)
        if not recovery.pop("enable", True) and isinstance(recovery.get("entries"), list):
            # The format cannot mark recovery keys as disabled, so mark them as used.
            recovery["entries"] = [None] * len(recovery["entries"])
        result[RECOVERY] = recovery
    return result


def _flat_entry(entry: Any) -> Any:
    if not isinstance(entry, dict) or not isinstance(entry.get("info"), dict):
        return entry
    return {**entry["info"], **{key: value for key, value in entry.items() if key != "info"}}


def _brief(stored: dict[str, Any], now: float) -> dict[str, Any]:
    result = {key: value for key, value in stored.items() if value != [] or key not in KINDS}
    for kind in KINDS:
        if isinstance(result.get(kind), list):
            result[kind] = [_brief_entry(entry) for entry in result[kind]]
    if not result.get(TOTP_LOCKED, True):
        del result[TOTP_LOCKED]
    until = result.get(LOCKED_UNTIL)
    if isinstance(until, int) and until <= now:
        del result[LOCKED_UNTIL]
    return result


def _brief_entry(entry: Any) -> Any:
    if not isinstance(entry, dict):
        return entry
    idle = {"description": "", "enable": True}
    brief = {key: value for key, value in entry.items() if key not in idle or value != idle[key]}
    if "enable" in brief:
        brief["enable"] = bool(brief["enable"])
    brief.setdefault("created", 0)  # without it the original refuses the file
    return brief


# -- before JSON: lines ``USER:KIND:BASE64`` --------------------------------------------------------------


def _from_lines(text: str) -> dict[str, Any]:
    users: dict[str, Any] = {}
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip():
            continue
        match = _OLD_LINE.fullmatch(line.strip())
        try:
            data = json.loads(base64.b64decode(match[3], validate=True)) if match else None
        except (binascii.Error, ValueError):
            data = None
        if match is None or not isinstance(data, dict):
            raise FactorError(f"priv/tfa.cfg, line {number}: not a second factor of an old version")
        kind, entries = _from_line(match[1], match[2], data)
        users[match[1]] = {kind: [{"id": f"{match[2]}-{n}", "created": 0, "entry": e} for n, e in entries]}
    return users


def _from_line(user: str, kind: str, data: dict[str, Any]) -> tuple[str, list[tuple[int, Any]]]:
    """Convert a legacy entry to its current factor type and its numbered secrets."""
    if kind == "u2f":
        return kind, [(0, data)]
    keys = re.split(r"[\s,;]+", str(data.get("keys", "")).strip())
    if kind != "oath":
        return kind, list(enumerate(keys))
    config = data.get("config")
    return TOTP, [
        (n, _old_uri(user, key, config if isinstance(config, dict) else {})) for n, key in enumerate(keys)
    ]


def _old_uri(user: str, key: str, config: dict[str, Any]) -> str:
    """The URI of a key as it was typed: 40 hexadecimal digits or base32, with or without ``v2-``."""
    text = key.removeprefix("v2-")
    try:
        if re.fullmatch(r"(0x)?[0-9a-fA-F]{40}", text):
            secret = bytes.fromhex(text.removeprefix("0x"))
        else:
            secret = base64.b32decode(text.upper() + "=" * (-len(text) % 8))
        return TotpKey(secret, int(config.get("digits", 6)), int(config.get("step", 30)), account=user).uri()
    except (binascii.Error, ValueError, TotpError) as err:
        raise FactorError(
            f"priv/tfa.cfg: the TOTP key of user '{user}' is neither hexadecimal nor base32"
        ) from err
