"""The relying party: the domain that keys are bound to, and the addresses that may use them. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError
from quorate.config import datacenter
from quorate.schema.formats import is_ip

SETUP: Final = "pvesh set /cluster/options --webauthn rp=NAME,id=DOMAIN"


class WebAuthnError(QuorateError):
    """The setting is unusable, or a key's response was refused. The text holds no secret."""


@dataclass(frozen=True, slots=True)
class RelyingParty:
    """``id``: the domain. ``origin``: the web interface's address, or empty if it is unknown."""

    name: str
    id: str
    origin: str
    allows_subdomains: bool

    @classmethod
    def of(cls, datacenter_cfg: str, request_host: str = "") -> RelyingParty:
        """``request_host``: the Host header, used if the setting has no origin. Raises WebAuthnError."""
        setting = datacenter.parse(datacenter_cfg)[0].get("webauthn")
        if not isinstance(setting, Mapping) or not setting.get("id"):
            raise WebAuthnError(f"the datacenter's option 'webauthn' has no id: run '{SETUP}'")
        domain = str(setting["id"]).strip().lower()
        if is_ip(domain) or {*domain} & {*":/ "}:
            raise WebAuthnError(f"the id '{domain}' of the option 'webauthn' must be a domain name alone")
        origin = str(setting.get("origin", "")).strip()
        if origin and not (_split(origin)[0] == "https" and _is_within(_split(origin)[1], domain)):
            raise WebAuthnError(
                f"the origin '{origin}' of the option 'webauthn' must be like https://NAME.{domain}:8006"
            )
        origin = origin or (request_host and f"https://{request_host}")
        return cls(str(setting.get("rp") or domain), domain, origin, bool(setting.get("allow-subdomains", 1)))

    def require_usable_origin(self) -> None:
        """Raise WebAuthnError if a browser at `origin` would refuse to use a key."""
        if not _is_within(_split(self.origin)[1], self.id):
            raise WebAuthnError(
                f"keys are bound to the domain '{self.id}', but the web interface's address is"
                f" '{self.origin or 'unknown'}': open it under a name in that domain"
            )

    def accepts(self, origin: str) -> bool:
        """Return whether a page at this origin may use the keys."""
        (scheme, host, port), expected = _split(origin), _split(self.origin)
        if (scheme, port) != (expected[0], expected[2]) or not _is_within(expected[1], self.id):
            return False
        return _is_within(host, expected[1]) if self.allows_subdomains else host == expected[1]


def _is_within(host: str, domain: str) -> bool:
    return host == domain or host.endswith(f".{domain}")


def _split(origin: str) -> tuple[str, str, int]:
    try:
        parts = urlsplit(origin)
        return parts.scheme, parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80)
    except ValueError:
        return "", "", 0
