"""``priv/tfa.cfg``: reading and changing the second factors of users. Pure.

`factor_layout` defines the format, and `second_factor` decides on logins. Unsupported entries (U2F, Yubico
OTP, settings of newer nodes) are preserved.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
from collections.abc import Iterator, Mapping
from typing import Any, Final

from quorate.access import factor_layout
from quorate.access.factor_layout import (
    KINDS,
    LOCKED_UNTIL,
    RECOVERY,
    TOTP,
    TOTP_LOCKED,
    WEBAUTHN,
    FactorError,
)
from quorate.access.totp import TotpError, TotpKey, parse_uri
from quorate.access.webauthn.credentials import Credential, parse_credential
from quorate.base.dataclass import dataclass

__all__ = ["KINDS", "RECOVERY", "TOTP", "WEBAUTHN", "Factor", "FactorError", "Factors"]

SUPPORTED: Final = (TOTP, WEBAUTHN, RECOVERY)
RECOVERY_KEYS: Final = 10
MAX_ENTRIES: Final = 16
"""Limit per user: more than enough devices, and each entry adds valid codes for an attacker to guess."""


@dataclass(frozen=True, slots=True)
class Factor:
    """The non-secret fields of an entry."""

    id: str
    kind: str
    description: str
    created: int
    enable: bool

    def as_data(self) -> dict[str, object]:
        data: dict[str, object] = {
            "id": self.id,
            "type": self.kind,
            "description": self.description,
            "created": self.created,
        }
        return data if self.enable else {**data, "enable": 0}


class Factors:
    """The whole file. Changes are made in place; ``text()`` writes it."""

    def __init__(self, text: str = "") -> None:
        """Parse the file. Raises `FactorError` if it is corrupt, so that logins fail closed."""
        self._content = factor_layout.parse(text)
        self._users: dict[str, dict[str, Any]] = self._content["users"]

    def text(self, now: float = 0) -> str:
        """Serialize the file, omitting lockouts that have expired by ``now`` (epoch seconds)."""
        return factor_layout.to_text(self._content, now)

    def users(self) -> list[str]:
        return sorted(user for user in self._users if self.of(user))

    def of(self, user: str) -> list[Factor]:
        """All factors of a user, also those of kinds that cannot be used here."""
        return [_describe(kind, entry) for kind, entry in self._entries(user)]

    def find(self, user: str, entry_id: str) -> Factor:
        """Raises `FactorError` when there is none."""
        for factor in self.of(user):
            if factor.id == entry_id:
                return factor
        raise FactorError(f"no such TFA entry '{entry_id}' of user '{user}'")

    def totp_keys(self, user: str) -> dict[str, TotpKey]:
        """The enabled TOTP keys by the id of their entry. Unusable ones are left out."""
        keys = {}
        for kind, entry in self._entries(user):
            factor = _describe(kind, entry)
            if kind == TOTP and factor.enable:
                try:
                    keys[factor.id] = parse_uri(_totp_uri(entry))
                except TotpError:
                    continue
        return keys

    def credentials(self, user: str, *, with_disabled: bool = False) -> dict[str, Credential]:
        """Return the user's security keys by the ID of their entry. Unusable ones are left out."""
        found = {}
        for kind, entry in self._entries(user):
            factor = _describe(kind, entry)
            wanted = kind == WEBAUTHN and (factor.enable or with_disabled)
            if wanted and (credential := parse_credential(entry.get("entry"))):
                found[factor.id] = credential
        return found

    def record_key_use(self, user: str, entry_id: str, values: Mapping[str, object]) -> None:
        """Update a security key's counter and flags. Adds no key, which an older reader might refuse."""
        for kind, entry in self._entries(user):
            if kind == WEBAUTHN and _describe(kind, entry).id == entry_id:
                entry["entry"] |= {key: value for key, value in values.items() if key in entry["entry"]}

    def last_steps(self, user: str) -> dict[str, int]:
        """The time step of the code that was used last, by the id of the TOTP entry."""
        steps = {}
        for kind, entry in self._entries(user):
            used = entry.get("entry")
            if kind == TOTP and isinstance(used, dict) and isinstance(step := used.get("last-count"), int):
                steps[_describe(kind, entry).id] = step
        return steps

    def set_last_step(self, user: str, entry_id: str, step: int) -> None:
        """Record the time step of a used code, to prevent its replay on any node."""
        for kind, entry in self._entries(user):
            if kind == TOTP and _describe(kind, entry).id == entry_id:
                known = entry["entry"] if isinstance(entry.get("entry"), dict) else {}
                entry["entry"] = {**known, "totp": _totp_uri(entry), "last-count": step}

    def locks(self, user: str) -> tuple[bool, int]:
        """Whether TOTP is locked for the user, and until when all second factors are (seconds, or 0)."""
        stored = self._users.get(user, {})
        until = stored.get(LOCKED_UNTIL)
        return stored.get(TOTP_LOCKED) is True, until if isinstance(until, int) else 0

    def set_locks(self, user: str, *, totp: bool, until: int) -> None:
        stored = self._users.get(user)
        if stored is None:
            return
        for key, value in ((TOTP_LOCKED, totp), (LOCKED_UNTIL, until)):
            if value:
                stored[key] = value
            else:
                stored.pop(key, None)

    def recovery_left(self, user: str) -> list[int]:
        """The numbers of the recovery keys that were not used yet."""
        entry = self._users.get(user, {}).get(RECOVERY)
        if not isinstance(entry, dict):
            return []
        hashes = entry.get("entries")
        return [n for n, value in enumerate(hashes) if value] if isinstance(hashes, list) else []

    def add_totp(self, user: str, key_uri: str, description: str, now: int) -> str:
        """Add a TOTP entry and return its ID. The caller must have validated the URI."""
        return self._add(user, TOTP, key_uri, description, now)

    def add_key(self, user: str, stored: dict[str, Any], description: str, now: int) -> str:
        """Add a verified security key and return the ID of its entry."""
        new = parse_credential(stored)
        if new is None or new.id in [key.id for key in self.credentials(user, with_disabled=True).values()]:
            raise FactorError(f"user '{user}' has this key already")
        return self._add(user, WEBAUTHN, stored, description, now)

    def _add(self, user: str, kind: str, secret: object, description: str, now: int) -> str:
        if len(self.of(user)) >= MAX_ENTRIES:
            raise FactorError(f"user '{user}' has {MAX_ENTRIES} TFA entries already: delete one first")
        entry_id = secrets.token_hex(16)
        entry = {"id": entry_id, "description": description, "created": now, "entry": secret}
        self._users.setdefault(user, {}).setdefault(kind, []).append(entry)
        return entry_id

    def add_recovery(self, user: str, now: int) -> list[str]:
        """Generate and return recovery keys. Only hashes are stored, so they cannot be shown again."""
        if isinstance(self._users.get(user, {}).get(RECOVERY), dict):
            raise FactorError(f"user '{user}' already has recovery keys: delete them first")
        keys = [_recovery_key() for _ in range(RECOVERY_KEYS)]
        secret = secrets.token_hex(8)
        hashes = [_recovery_hash(secret, key) for key in keys]
        self._users.setdefault(user, {})[RECOVERY] = {"secret": secret, "entries": hashes, "created": now}
        return keys

    def use_recovery(self, user: str, key: str) -> bool:
        """Consume one of the user's recovery keys; return False if the key is invalid."""
        left = self.recovery_left(user)
        if not left:
            return False
        entry = self._users[user][RECOVERY]
        digest = _recovery_hash(str(entry.get("secret", "")), key.strip().lower())
        found = None
        for number in left:
            if hmac.compare_digest(str(entry["entries"][number]), digest):
                found = number
        if found is None:
            return False
        entry["entries"][found] = None
        return True

    def update(self, user: str, entry_id: str, *, description: str | None, enable: bool | None) -> None:
        """Update an entry. Raises `FactorError` for an unknown ID or for recovery keys."""
        if self.find(user, entry_id).kind == RECOVERY:
            raise FactorError("recovery keys cannot be described or switched off: delete them instead")
        for kind, entry in self._entries(user):
            if _describe(kind, entry).id == entry_id:
                if description is not None:
                    entry["description"] = description
                if enable is not None:
                    entry["enable"] = enable

    def remove(self, user: str, entry_id: str | None = None) -> None:
        """Remove one entry of a user, or all if no ID is given. Raises `FactorError` for an unknown ID."""
        if entry_id is None:
            self._users.pop(user, None)
            return
        kind = self.find(user, entry_id).kind
        if kind == RECOVERY:
            del self._users[user][RECOVERY]
        else:
            entries = self._users[user][kind]
            self._users[user][kind] = [
                entry for entry in entries if not isinstance(entry, dict) or entry.get("id") != entry_id
            ]
        if not self.of(user):
            # Nothing is left that could be locked.
            self.set_locks(user, totp=False, until=0)

    def _entries(self, user: str) -> Iterator[tuple[str, dict[str, Any]]]:
        stored = self._users.get(user, {})
        for kind in KINDS:
            found = stored.get(kind)
            if kind == RECOVERY:
                if isinstance(found, dict):
                    yield kind, found
            elif isinstance(found, list):
                yield from ((kind, entry) for entry in found if isinstance(entry, dict))


def _describe(kind: str, entry: dict[str, Any]) -> Factor:
    created = entry.get("created", 0)
    return Factor(
        id=RECOVERY if kind == RECOVERY else str(entry.get("id", "")),
        kind=kind,
        description=str(entry.get("description", "")),
        created=created if isinstance(created, int) else 0,
        enable=bool(entry.get("enable", True)),
    )


def _totp_uri(entry: dict[str, Any]) -> str:
    """Return the entry's URI. It is stored as a string until first use, then in an object with the step."""
    stored = entry.get("entry", "")
    return str(stored.get("totp", "") if isinstance(stored, dict) else stored)


def _recovery_key() -> str:
    text = secrets.token_hex(8)
    return "-".join(text[n : n + 4] for n in range(0, len(text), 4))


def _recovery_hash(secret: str, key: str) -> str:
    return hmac.new(secret.encode(), key.encode(), hashlib.sha256).hexdigest()
