"""The two halves of a login. Both raise OpenIdError."""

from __future__ import annotations

import base64
import hashlib
import logging
from collections.abc import Mapping
from contextlib import suppress
from copy import deepcopy
from urllib.parse import urlencode

from quorate.access.directory import AuthenticationError, directory_of
from quorate.access.login import find_user
from quorate.access.login_slots import login_slot
from quorate.access.openid import claims as rules, id_token, states
from quorate.access.openid.options import TYPE, OpenIdError, OpenIdRealm
from quorate.access.openid.provider import Provider
from quorate.access.store import change_users
from quorate.base.errors import raising
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs, CfsError
from quorate.config import datacenter
from quorate.config.lines import decode
from quorate.schema.formats import split_list

_log = logging.getLogger(__name__)


def begin(settings: Settings, name: str, redirect: str) -> str:
    """Return the provider's address to which the browser goes."""
    realm, pending = _realm(settings, name), states.Pending(name, redirect)
    with login_slot(settings, name, OpenIdError):
        endpoint = Provider(realm, _proxy(settings)).endpoint("authorization_endpoint")
    digest = hashlib.sha256(pending.verifier.encode()).digest()
    query = {
        "response_type": "code",
        "client_id": realm.required("client-id"),
        "redirect_uri": redirect,
        "scope": " ".join(realm.scopes),
        "state": states.add(settings, pending),
        "nonce": pending.nonce,
        "code_challenge": base64.urlsafe_b64encode(digest).decode().rstrip("="),
        "code_challenge_method": "S256",
        "prompt": realm.get("prompt"),
        "acr_values": " ".join(split_list(realm.get("acr-values"))),
    }
    return endpoint + ("&" if "?" in endpoint else "?") + urlencode({k: v for k, v in query.items() if v})


def finish(settings: Settings, state: str, code: str, redirect: str) -> str:
    """Return the ID of the user whom the provider vouches for. The caller checks that it is active."""
    pending = states.take(settings, state, redirect)
    realm = _realm(settings, pending.realm)
    with login_slot(settings, realm.name, OpenIdError):
        claims = _claims(Provider(realm, _proxy(settings)), realm, pending, code)
    directory = directory_of(settings)
    with raising(OpenIdError, AuthenticationError):
        userid = find_user(directory, rules.user_of(realm, claims), realm.realm)
    preview = deepcopy(directory.users)
    rules.apply(preview, realm, userid, claims, directory.realms)
    if problem := rules.group_problem(realm, claims):
        _log.info("OpenID login of '%s': %s", userid, problem)
    if preview != directory.users:  # otherwise it needs no quorum
        with raising(OpenIdError, CfsError), change_users(settings) as (config, _):
            rules.apply(config, realm, userid, claims, directory.realms)
    return userid


def _claims(
    provider: Provider, realm: OpenIdRealm, pending: states.Pending, code: str
) -> Mapping[str, object]:
    tokens = provider.exchange(code, pending.redirect, pending.verifier)
    claims = id_token.verify(
        tokens.get("id_token"),
        provider.keys(),
        issuer=provider.issuer,
        client=realm.required("client-id"),
        nonce=pending.nonce,
        audiences=split_list(realm.get("audiences")),
    )
    more = (
        provider.userinfo(tokens.get("access_token")) if realm.is_on("query-userinfo", default=True) else None
    )
    if more is not None and more.get("sub") != claims["sub"]:
        raise OpenIdError("the userinfo is that of another user")
    return {**(more or {}), **claims}


def _realm(settings: Settings, name: str) -> OpenIdRealm:
    realm = directory_of(settings).realms.get(name)
    if realm is None or realm.type != TYPE:
        raise OpenIdError(f"there is no OpenID realm '{name}'")
    return OpenIdRealm(name, realm)


def _proxy(settings: Settings) -> str:
    with raising(OpenIdError, CfsError), suppress(FileNotFoundError):
        return str(datacenter.parse(decode(Cfs(settings).read(datacenter.FILE)))[0].get("http_proxy", ""))
    return ""
