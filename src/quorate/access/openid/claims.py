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
from quorate.schema.formats import USER_ID_MAX, FormatError, check_format, parse_user_id

_GROUP: Final = re.compile(r"[A-Za-z0-9._-]{1,200}")
_PROPERTIES: Final = {"email": "email", "firstname": "given_name", "lastname": "family_name"}
_MAX_TEXT: Final = 256
_OTHER_CLAIM: Final = "set 'username-claim' to another claim that users cannot change"


def combined(id_token: Mapping[str, object], userinfo: Mapping[str, object]) -> dict[str, object]:
    """Return the claims of both. The ID token's take precedence, unless they are null."""
    return {**id_token, **userinfo, **{name: value for name, value in id_token.items() if value is not None}}


def user_of(realm: OpenIdRealm, claims: Mapping[str, object]) -> str:
    claim = realm.username_claim
    if not isinstance(name := claims.get(claim), str):
        raise OpenIdError(
            f"the provider has not sent the claim '{claim}': check 'username-claim' and 'scopes'"
        )
    is_unverified = claim == "email" and claims.get("email_verified") in (False, "false")
    if is_unverified and not realm.is_on("allow-unverified-email"):
        raise OpenIdError(
            "the provider has not verified the user's address: if users cannot change it there, run"
            f" 'pveum realm modify {realm.name} --allow-unverified-email 1'"
        )
    if len(name) > (room := USER_ID_MAX - len(f"@{realm.name}")):
        raise OpenIdError(
            f"the claim '{claim}' has {len(name)} characters, but a user name in this realm can have {room}:"
            f" {_OTHER_CLAIM}, or shorten it at the provider"
        )
    try:
        return parse_user_id(f"{name}@{realm.name}")[0]
    except FormatError:
        raise OpenIdError(
            f"the claim '{claim}' is no valid user name (empty, or with a space, ':' or '/'): {_OTHER_CLAIM}"
        ) from None


def apply(
    config: UserConfig, realm: OpenIdRealm, userid: str, claims: Mapping[str, object], realms: Collection[str]
) -> None:
    """Create the user and set their groups, as far as the realm says. ``realms``: the names of all."""
    if userid not in config.users:
        if not realm.is_on("autocreate"):
            raise OpenIdError(f"no such user ('{userid}'): add the user, or set 'autocreate'")
        with raising(OpenIdError, ChangeError):
            add_user(config, userid, _properties(claims), ())
    listed = _groups(realm, claims)
    if realm.get("groups-claim"):
        # Providers omit the claim for a user without groups. A mistyped claim must not cost the other groups.
        leaves_all = listed is not None and realm.is_on("groups-overwrite")
        for name, group in config.groups.items():
            if leaves_all or _is_own(realm, name, realms):
                group.users.discard(userid)
    for each in listed or ():
        if _why_ignored(config, realm, each, realms) is None:
            config.groups.setdefault(f"{each}-{realm.name}", Group()).users.add(userid)


def ignored_groups(
    config: UserConfig, realm: OpenIdRealm, claims: Mapping[str, object], realms: Collection[str]
) -> dict[str, str]:
    """Return the claim's groups that `apply` ignores, each with the reason."""
    reasons = {str(each): _why_ignored(config, realm, each, realms) for each in _groups(realm, claims) or ()}
    return {name: reason for name, reason in reasons.items() if reason is not None}


def group_problem(realm: OpenIdRealm, claims: Mapping[str, object]) -> str | None:
    """Return what is wrong with the claim of the groups, for the log."""
    claim, listed = realm.get("groups-claim"), _groups(realm, claims)
    if not claim:
        return None
    if listed is not None:
        invalid = [name for name in listed if not _is_group(name)]
        return f"invalid group names are ignored: {invalid!r:.{_MAX_TEXT}}" if invalid else None
    effect = "the user leaves the realm's groups"
    if isinstance(elsewhere := claims.get("_claim_names"), dict) and claim in elsewhere:
        return (
            f"the provider sent a link instead of the claim '{claim}', so {effect}: Entra ID does that for"
            " more than 200 groups; have it send only the groups that are assigned to the application"
        )
    return f"the claim '{claim}' is missing or lists no names, so {effect}"


def _why_ignored(config: UserConfig, realm: OpenIdRealm, name: object, realms: Collection[str]) -> str | None:
    group = f"{name}-{realm.name}"
    if str(name).startswith("/"):
        return "it is a path: in Keycloak, switch off the mapper's 'Full group path'"
    if not _is_group(name):
        return "a name can only have letters, digits and '._-': rename or map it at the provider"
    if not _is_own(realm, group, realms):
        return f"'{group}' belongs to another realm"
    if group not in config.groups and not realm.is_on("groups-autocreate"):
        return f"there is no group '{group}': add it, or set 'groups-autocreate'"
    return None


def _is_own(realm: OpenIdRealm, group: str, realms: Collection[str]) -> bool:
    foreign = tuple(f"-{other}" for other in realms if other.endswith(f"-{realm.name}"))
    return group.endswith(f"-{realm.name}") and not group.endswith(foreign)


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
