"""The fingerprint of a node's web server certificate, from its directory in /etc/pve."""

from __future__ import annotations

import hashlib
import ssl
from pathlib import Path
from typing import Final

from quorate.schema import ApiError

CUSTOM: Final = "pveproxy-ssl.pem"
OWN: Final = "pve-ssl.pem"


def certificate_digest(directory: Path) -> bytes:
    """Return the SHA-256 digest of the leaf certificate of a node's web server. Raises `ApiError`."""
    return certificate_digests(directory)[0]


def certificate_digests(directory: Path) -> tuple[bytes, ...]:
    """Return the digests of the custom certificate, if any, and of the node's own. Raises `ApiError`.

    The web server falls back to the node's own certificate if it cannot use the custom one.
    """
    found: list[bytes] = []
    for name in (CUSTOM, OWN):
        try:
            text = (directory / name).read_text(encoding="ascii", errors="replace")
        except FileNotFoundError:
            continue
        except OSError as err:
            raise ApiError(500, f"unable to read '{directory / name}': {err.strerror}") from err
        end = "-----END CERTIFICATE-----"
        start = text.find("-----BEGIN CERTIFICATE-----")
        try:
            certificate = ssl.PEM_cert_to_DER_cert(text[start : text.index(end) + len(end)])
        except ValueError as err:
            if name == OWN and not found:
                raise ApiError(500, f"'{directory / name}' holds no certificate") from err
            continue
        found.append(hashlib.sha256(certificate).digest())
    if not found:
        raise ApiError(500, f"no certificate of node '{directory.name}' in '{directory}'")
    return tuple(found)
