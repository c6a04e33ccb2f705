"""The requests to a provider. Everything raises OpenIdError."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote_plus

from quorate.access.openid.options import OpenIdError, OpenIdRealm
from quorate.base.errors import raising
from quorate.base.http_client import FetchError, fetch

REQUEST_SECONDS: Final = 10


class Provider:
    def __init__(self, realm: OpenIdRealm, proxy: str) -> None:
        """Read its discovery document."""
        self._realm, self._proxy = realm, proxy
        issuer = realm.required("issuer-url").rstrip("/")
        self._is_encrypted = issuer.lower().startswith("https://")
        self._document = self._request("discovery", f"{issuer}/.well-known/openid-configuration")
        self.issuer = str(self._document.get("issuer"))
        if self.issuer.rstrip("/") != issuer:
            raise OpenIdError(f"the provider calls itself {self.issuer[:200]!r}: make that the 'issuer-url'")

    def endpoint(self, key: str) -> str:
        url = self._document.get(key)
        schemes = ("https://",) if self._is_encrypted else ("https://", "http://")
        if not isinstance(url, str) or not url.startswith(schemes):
            raise OpenIdError(f"the provider's '{key}' is missing, or not a secure address")
        return url

    def keys(self) -> dict[str, Any]:
        return self._request("key", self.endpoint("jwks_uri"))

    def exchange(self, code: str, redirect: str, verifier: str) -> dict[str, Any]:
        client, secret, headers = self._realm.required("client-id"), self._realm.get("client-key"), {}
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": redirect,
            "code_verifier": verifier,
        }
        methods = str(self._document.get("token_endpoint_auth_methods_supported", "client_secret_basic"))
        if not secret:
            form["client_id"] = client
        elif "client_secret_basic" in methods:
            pair = f"{quote_plus(client)}:{quote_plus(secret)}".encode()
            headers["Authorization"] = f"Basic {base64.b64encode(pair).decode()}"
        else:
            form |= {"client_id": client, "client_secret": secret}
        return self._request("token", self.endpoint("token_endpoint"), headers, form)

    def userinfo(self, access_token: object) -> dict[str, Any] | None:
        """Return None if the provider does not offer it."""
        if "userinfo_endpoint" not in self._document:
            return None
        headers = {"Authorization": f"Bearer {access_token}"}
        return self._request("userinfo", self.endpoint("userinfo_endpoint"), headers)

    def _request(
        self,
        what: str,
        url: str,
        headers: Mapping[str, str] | None = None,
        form: Mapping[str, str] | None = None,
    ) -> dict[str, Any]:
        failed = f"the {what} request of realm '{self._realm.name}' failed"
        method, sent = "GET" if form is None else "POST", {"Accept": "application/json", **(headers or {})}
        with raising(lambda text: OpenIdError(f"{failed}: {text}"), FetchError):
            reply = fetch(method, url, sent, form, proxy=self._proxy, seconds=REQUEST_SECONDS)
        status = reply.status
        try:
            values = json.loads(reply.body)
        except (ValueError, RecursionError):
            values = None
        if not isinstance(values, dict):
            raise OpenIdError(f"{failed}: HTTP status {status}, and no JSON object")
        if status != 200:
            raise OpenIdError(f"{failed}: HTTP status {status}, {str(values.get('error'))[:100]!r}")
        return values
