"""The secrets of pairings, in ``priv/sites``. Hold `sites_lock` to change them. Functions raise CfsError."""

from __future__ import annotations

import datetime
import hashlib
import secrets
import ssl
from dataclasses import field
from functools import partial
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.cfs.client import Cfs
from quorate.cfs.records import ClusterRecord
from quorate.config.maintenance.fields import dump_object, parse_record

DIRECTORY: Final = "priv/sites"
CERTIFICATE: Final = f"{DIRECTORY}/link.pem"
"""Key and certificate of all nodes' port for the link. The other sites pin it, so no CA matters."""
_OWN_ID: Final = "sites/id"


@dataclass(frozen=True, slots=True, kw_only=True)
class Keys:
    """The site that dials has the ``key``, and the other only its ``digest``."""

    key: str = ""
    digest: str = ""
    invitation: str = ""
    """The digest of an unused token's secret."""
    expires: int = 0
    extra: dict[str, Any] = field(default_factory=dict)


def read_keys(cfs: Cfs, name: str) -> Keys:
    return _record(cfs, name).read_if_valid(partial(parse_record, Keys)) or Keys()


def write_keys(cfs: Cfs, name: str, keys: Keys | None) -> None:
    _record(cfs, name).remove() if keys is None else _record(cfs, name).write(dump_object(keys))


def own_id(cfs: Cfs) -> str:
    """Return the name by which other sites know this one, creating it if there is none."""
    if not cfs.exists(_OWN_ID):
        ClusterRecord(cfs, _OWN_ID).write(f"{secrets.token_hex(16)}\n".encode())
    return cfs.read(_OWN_ID).decode(errors="replace").strip()


def ensure_certificate(cfs: Cfs) -> str:
    """Return the SHA-256 fingerprint of `CERTIFICATE`, creating it if there is none."""
    if not cfs.exists(CERTIFICATE):
        ClusterRecord(cfs, CERTIFICATE).write(_new_certificate())
    text = cfs.read(CERTIFICATE).decode()
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(text[text.index(ssl.PEM_HEADER) :])).hexdigest()


def read_certificate(cfs: Cfs) -> str:
    """Without the file, return a text that the link's process reports as invalid; its other work goes on."""
    try:
        return cfs.read(CERTIFICATE).decode(errors="replace") or "empty"
    except FileNotFoundError:
        return "missing"


def _new_certificate() -> bytes:
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization as formats
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "quorate site link")])
    first, last = (datetime.datetime(year, 1, 1, tzinfo=datetime.UTC) for year in (2020, 9999))
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), first, last)
    private = key.private_bytes(formats.Encoding.PEM, formats.PrivateFormat.PKCS8, formats.NoEncryption())
    return private + builder.sign(key, hashes.SHA256()).public_bytes(formats.Encoding.PEM)


def _record(cfs: Cfs, name: str) -> ClusterRecord:
    return ClusterRecord(cfs, f"{DIRECTORY}/{name}.json")
