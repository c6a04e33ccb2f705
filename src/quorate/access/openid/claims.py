"""Applies a login's claims to ``user.cfg``. Pure. Everything raises OpenIdError."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final

from quorate.access.changes import ChangeError, add_user
from quorate.access.openid.options import OpenIdError, OpenIdRealm
from quorate.access.users import Group, UserConfig
from quorate.base.errors import raising
from quorate.schema.formats import FormatError, check_format, parse_user_id

_GROUP: Final = re.compile(r"[A-Za-z0-9._-]{1,200}")
_PROPERTIES: Final = {"email": "email", "firstname": "given_name", "lastname": "family_name"}
_MAX_TEXT: Final = 256


def user_of(realm: OpenIdRealm, claims: Mapping[str, object]) -> str:
    claim = realm.username_claim
    if not isinstance(name := claims.get(claim), str):
        raise OpenIdError(f"the provider has not sent the claim '{claim}'")
    if claim == "email" and claims.get("email_verified") in (False, "false"):
        raise OpenIdError("the provider has not verified the user's address")
    try:
        return parse_user_id(f"{name}@{realm.name}")[0]
    except FormatError:
        raise OpenIdError(f"the claim '{claim}' is no valid user name") from None


def apply(
    config: UserConfig, realm: OpenIdRealm, userid: str, claims: Mapping[str, object], realms: Collection[str]
) -> None:
    """Create the user and set their groups, as far as the realm says. ``realms``: the names of all."""
    if userid not in config.users:
        if not realm.is_on("autocreate"):
            raise OpenIdError(f"no such user ('{userid}')")
        with raising(OpenIdError, ChangeError):
            add_user(config, userid, _properties(claims), ())
    if (listed := _groups(realm, claims)) is None:
        return
    foreign = tuple(f"-{other}" for other in realms if other.endswith(f"-{realm.name}"))
    names = {f"{name}-{realm.name}" for name in listed if _is_group(name)}
    for group in config.groups.values() if realm.is_on("groups-overwrite") else ():
        group.users.discard(userid)
    for name in sorted(name for name in names if not name.endswith(foreign)):
        if name in config.groups or realm.is_on("groups-autocreate"):
            config.groups.setdefault(name, Group()).users.add(userid)


def group_problem(realm: OpenIdRealm, claims: Mapping[str, object]) -> str | None:
    """Return what `apply` ignores of the groups, for the log."""
    claim, listed = realm.get("groups-claim"), _groups(realm, claims)
    if listed is None:
        return f"the claim '{claim}' is missing or lists no names, so the groups stay" if claim else None
    invalid = [name for name in listed if not _is_group(name)]
    return f"invalid group names are ignored: {invalid!r:.{_MAX_TEXT}}" if invalid else None


def _groups(realm: OpenIdRealm, claims: Mapping[str, object]) -> list[object] | None:
    """Some providers send a single group as a string."""
    value = claims.get(claim) if (claim := realm.get("groups-claim")) else None
    return [value] if isinstance(value, str) else value if isinstance(value, list) else None


def _is_group(name: object) -> bool:
    return isinstance(name, str) and _GROUP.fullmatch(name) is not None


def _properties(claims: Mapping[str, object]) -> dict[str, object]:
    values: dict[str, object] = {}
    for key, claim in _PROPERTIES.items():
        if isinstance(text := claims.get(claim), str) and len(text) <= _MAX_TEXT and text.isprintable():
            with suppress(FormatError):
                if key == "email":
                    check_format("email", text)
                values[key] = text.strip()
    return values
