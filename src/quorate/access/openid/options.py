"""The settings of an OpenID Connect realm. Pure."""

from __future__ import annotations

from typing import Final

from quorate.access.domains import Realm
from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError
from quorate.schema import parse_boolean
from quorate.schema.formats import split_list

TYPE: Final = "openid"
_CLAIM_ALIASES: Final = {"": "sub", "subject": "sub", "username": "preferred_username"}


class OpenIdError(QuorateError):
    """A provider is misconfigured, cannot be reached, or has refused. No message contains a secret."""


@dataclass(frozen=True, slots=True)
class OpenIdRealm:
    name: str
    realm: Realm

    @property
    def username_claim(self) -> str:
        return _CLAIM_ALIASES.get(self.get("username-claim"), self.get("username-claim"))

    @property
    def scopes(self) -> list[str]:
        return list(dict.fromkeys(["openid", *split_list(self.get("scopes") or "email profile")]))

    def is_on(self, key: str, *, default: bool = False) -> bool:
        value = parse_boolean(self.get(key))
        return default if value is None else value

    def get(self, key: str) -> str:
        return self.realm.options.get(key, "").strip()

    def required(self, key: str) -> str:
        """Raises OpenIdError."""
        if not self.get(key):
            raise OpenIdError(f"realm '{self.name}' lacks the option '{key}': see 'pveum realm modify'")
        return self.get(key)
