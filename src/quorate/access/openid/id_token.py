"""Verifies an ID token. The only module that uses PyJWT."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

import jwt

from quorate.access.openid.options import OpenIdError

ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
"""Never a symmetric one: whoever knows the client's key, or a public key, could sign with it."""
CLOCK_TOLERANCE: Final = 60


def verify(
    token: object,
    keys: Mapping[str, Any],
    *,
    issuer: str,
    client: str,
    nonce: str,
    audiences: Collection[str] = (),
) -> dict[str, Any]:
    """Return its claims. ``audiences``: those that it may have besides ``client``. Raises OpenIdError."""
    try:
        header = jwt.get_unverified_header(str(token))
        if (algorithm := header.get("alg")) not in ALGORITHMS:
            raise ValueError("it is not signed with a private key")
        found = [
            key
            for key in keys["keys"]
            if key.get("use", "sig") == "sig"
            and key.get("alg", algorithm) == algorithm
            and header.get("kid") in (None, key.get("kid"))
        ]
        if len(found) != 1:
            raise ValueError(f"the provider has {len(found)} keys that fit it")
        claims = jwt.decode(
            str(token),
            jwt.PyJWK(found[0], algorithm),
            algorithms=[algorithm],
            issuer=issuer,
            audience=client,
            leeway=CLOCK_TOLERANCE,
            options={"require": ["iss", "sub", "aud", "exp", "iat", "nonce"]},
        )
    except (jwt.PyJWTError, ValueError, LookupError, TypeError, AttributeError) as err:
        raise OpenIdError(f"invalid ID token: {str(err)[:200]}") from None
    if claims["nonce"] != nonce or claims.get("azp", client) != client:
        raise OpenIdError("the ID token belongs to another login")
    named = [claims["aud"]] if isinstance(claims["aud"], str) else claims["aud"]
    if others := sorted({*named} - {client, *audiences}):
        raise OpenIdError(
            f"the ID token is also for {others[0][:100]!r}: add that to 'audiences' if you trust it"
        )
    return claims
