"""The two calls that register a key. Both must reach the same node. Everything raises WebAuthnError."""

from __future__ import annotations

import json
from typing import Any, Final

from quorate.access.factors import Factors
from quorate.access.pending import PendingStore
from quorate.access.webauthn import ceremonies
from quorate.access.webauthn.challenges import LIFETIME
from quorate.access.webauthn.party import RelyingParty, WebAuthnError
from quorate.base.errors import raising
from quorate.base.settings import Settings

DIRECTORY: Final = "/run/pve-webauthn"


def begin(settings: Settings, party: RelyingParty, factors: Factors, user: str, description: str) -> str:
    """Return the browser's options as JSON."""
    party.require_usable_origin()
    with raising(WebAuthnError, OSError):
        challenge = _store(settings).add({"user": user, "description": description})
    known = factors.credentials(user, with_disabled=True).values()
    return json.dumps(ceremonies.registration_options(party, challenge, user, known))


def finish(
    settings: Settings, party: RelyingParty, user: str, challenge: str, response: str
) -> tuple[dict[str, Any], str]:
    """Return the entry to store, and the description from the first call."""
    pending = _store(settings).take(challenge)
    if pending is None or pending.get("user") != user:
        raise WebAuthnError(
            "the challenge is used, older than two minutes, or from another node: begin again"
        )
    return ceremonies.verify_registration(party, challenge, response), pending.get("description", "")


def _store(settings: Settings) -> PendingStore:
    return PendingStore(settings.at(DIRECTORY), LIFETIME)
