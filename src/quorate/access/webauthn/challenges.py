"""The challenge of a login with a key. It travels in the signed ticket, so any node can check it. Pure."""

from __future__ import annotations

import secrets
from typing import Final

from quorate.access.webauthn.credentials import decoded, encoded
from quorate.access.webauthn.party import RelyingParty
from quorate.base.dataclass import dataclass

LIFETIME: Final = 120
_TIME_BYTES: Final = 8


@dataclass(frozen=True, slots=True)
class KeyChallenge:
    """``text``: in base64url, the time when it was issued and random bytes."""

    party: RelyingParty
    text: str

    @classmethod
    def issue(cls, party: RelyingParty, now: float) -> KeyChallenge:
        return cls(party, encoded(int(now).to_bytes(_TIME_BYTES) + secrets.token_bytes(32)))

    @property
    def issued(self) -> int:
        """Arbitrary for a challenge from Proxmox VE, which is then refused as expired."""
        return int.from_bytes(decoded(self.text)[:_TIME_BYTES])
