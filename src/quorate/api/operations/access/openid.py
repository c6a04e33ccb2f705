"""``/access/openid``: logging in through an OpenID Connect provider."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from quorate.access.directory import AuthenticationError, directory_of
from quorate.access.openid.options import OpenIdError
from quorate.api.operations.access.login import TICKET, log_refusal, session_of
from quorate.api.operations.access.realms import REALM
from quorate.schema import WORLD, ApiError, Context, Operation, String


def _auth_url(ctx: Context, realm: str, redirect_url: str = "") -> str:
    from quorate.access.openid.flow import begin  # slow to import

    try:
        return begin(ctx.settings, realm, redirect_url)
    except OpenIdError as err:  # anybody may call this, and the cause names internal servers
        log_refusal(ctx, f"@{realm}", err)
        raise ApiError(500, "the OpenID provider is not available: see 'journalctl -u pvedaemon'") from err


def _login(ctx: Context, state: str = "", code: str = "", redirect_url: str = "") -> dict[str, object]:
    from quorate.access.openid.flow import finish

    user = "(openid)"
    try:
        user = finish(ctx.settings, state, code, redirect_url)
        directory_of(ctx.settings).check_account(user)
    except (AuthenticationError, OpenIdError) as err:
        log_refusal(ctx, user, err)
        raise ApiError(401, "authentication failure") from err
    return session_of(ctx, user, is_renewal=False)


_REDIRECT: Final = String(
    description="Where the provider sends the browser afterwards: the web interface's origin.",
    max_length=256,
    pattern=r"[^\r\n]*",
    optional=True,
)

OPERATIONS: Final = [
    Operation(
        method="POST",
        path="/access/openid/auth-url",
        name="auth_url",
        description="Begin a login, and return the provider's address for the browser. Keep its 'state', and"
        " accept only a response that has it.",
        handler=_auth_url,
        parameters={"realm": REALM, "redirect-url": _REDIRECT},
        returns=String(description="The address."),
        permission=WORLD,
        protected=True,
    ),
    Operation(
        method="POST",
        path="/access/openid/login",
        name="login",
        description="Log in with the provider's response: once, within ten minutes, and on the same node.",
        handler=_login,
        parameters={
            "state": replace(_REDIRECT, description="The response's state.", max_length=1024),
            "code": replace(_REDIRECT, description="The response's code.", max_length=4096),
            "redirect-url": _REDIRECT,
        },
        returns=TICKET,
        permission=WORLD,
        protected=True,
    ),
]
