"""Renew the cluster's CA and the node's certificate when due (pvecm 4.5)."""

from __future__ import annotations

import datetime
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.x509.oid import NameOID

from quorate.access.clocks import is_clock_agreed, other_clocks
from quorate.base.clock import EARLIEST
from quorate.base.dataclass import dataclass
from quorate.base.errors import ClusterError
from quorate.cluster.api_reload import reload_api
from quorate.cluster.keys import certificates as certs
from quorate.node.host import Host

SHORT: Final = datetime.timedelta(days=14)
"""Renewed when no more than this is left."""
LONG: Final = datetime.timedelta(days=certs.NODE_DAYS)
"""Maximum validity that clients accept; older certificates may exceed it."""
CA_SHORT: Final = LONG + SHORT
"""CA renewal threshold. No certificate outlives its CA, so renewing early gives nodes their full validity and
users two years to import the new CA.
"""


@dataclass(frozen=True, slots=True)
class Verdict:
    renew: bool
    reason: str


def judge(certificate_pem: bytes, ca_pem: bytes, now: datetime.datetime) -> Verdict:
    """Whether the certificate is ours and due. Raises ClusterError if one of them cannot be read."""
    certificate, ca = _load(certificate_pem, "the node's certificate"), _load(ca_pem, "the CA's certificate")
    if not _is_issued_by(certificate, ca):
        if certs.NODE_UNIT in _names(certificate, NameOID.ORGANIZATIONAL_UNIT_NAME):
            return Verdict(True, "the cluster's CA has been replaced")
        return Verdict(False, "it was not issued by the cluster's CA")
    end = certificate.not_valid_after_utc
    if end <= now:
        return Verdict(True, f"it expired on {end:%Y-%m-%d}")
    if end - now <= SHORT:
        return Verdict(True, f"it expires on {end:%Y-%m-%d}")
    if end - now > LONG:
        return Verdict(True, f"it is valid for more than 2 years, until {end:%Y-%m-%d}")
    if certificate.not_valid_before_utc > now:
        return Verdict(True, f"it is not valid before {certificate.not_valid_before_utc:%Y-%m-%d}")
    return Verdict(False, f"it is valid until {end:%Y-%m-%d}")


def judge_ca(ca_pem: bytes, now: datetime.datetime) -> Verdict:
    """Decide whether the CA is due for renewal. A manually installed CA is never renewed."""
    ca = _load(ca_pem, "the CA's certificate")
    begin, end = ca.not_valid_before_utc, ca.not_valid_after_utc
    if certs.CA_ORGANIZATION not in _names(ca, NameOID.ORGANIZATION_NAME):
        return Verdict(False, "it was not made by the cluster")
    if begin > now:
        return Verdict(True, f"it is not valid before {begin:%Y-%m-%d}")
    return Verdict(end - now <= CA_SHORT, f"it is valid until {end:%Y-%m-%d}")


def renew_if_due(host: Host) -> bool:
    """Renew this node's certificate if due and reload pveproxy; return whether it was renewed.

    Raises ClusterError, CfsError, CommandError. Without quorum, renewal is left to the next daily run.
    """
    cfs = host.cfs
    if not cfs.mounted() or not cfs.quorate():
        host.out.line("no quorum: leaving the certificate as it is")
        return False
    if not cfs.exists(certs.node_certificate(host.node)) or not cfs.exists(certs.CA_CERTIFICATE):
        host.out.line("there is no certificate yet: 'pvecm updatecerts' makes it")
        return False
    verdict = look(host)
    if not verdict.renew:
        host.out.line(f"leaving the certificate as it is: {verdict.reason}")
        return False
    host.out.line(f"renewing the certificate: {verdict.reason}")
    certs.ensure_node_certificate(host, host.node, host.local_ip(), force=True)
    reload_api(host, "pveproxy")
    return True


def look(host: Host) -> Verdict:
    """Renew the CA if due, then decide whether this node's certificate is due.

    Nothing is due while the clock is wrong: the new dates would be rejected once it is corrected.
    """
    seconds = host.clock.now()
    if seconds < EARLIEST or not is_clock_agreed(seconds, other_clocks(host.settings)):
        return Verdict(False, "this node's clock is wrong")
    now = datetime.datetime.fromtimestamp(seconds, datetime.UTC)
    if judge_ca(host.cfs.read(certs.CA_CERTIFICATE), now).renew:
        _renew_ca(host, now)
    return judge(host.cfs.read(certs.node_certificate(host.node)), host.cfs.read(certs.CA_CERTIFICATE), now)


def has_own_ca(host: Host) -> bool:
    """Return False if the administrator has installed the CA."""
    return _is_own(host, certs.CA_CERTIFICATE, NameOID.ORGANIZATION_NAME, certs.CA_ORGANIZATION)


def has_own_certificate(host: Host, node: str) -> bool:
    """Return False if the administrator has installed the node's ``pve-ssl.pem``."""
    return _is_own(host, certs.node_certificate(node), NameOID.ORGANIZATIONAL_UNIT_NAME, certs.NODE_UNIT)


def _is_own(host: Host, path: str, kind: x509.ObjectIdentifier, name: str) -> bool:
    try:
        return name in _names(_load(host.cfs.read(path), path), kind)
    except (FileNotFoundError, ClusterError):
        return True  # replacing it loses nothing


def _renew_ca(host: Host, now: datetime.datetime) -> None:
    """Renew the CA with the same subject and key, so that issued certificates validate against either."""
    with host.cfs.lock(certs.CA_LOCK) as held:
        before = host.cfs.read(certs.CA_CERTIFICATE)
        verdict = judge_ca(before, now)
        if verdict.renew:
            host.out.line(f"renewing the cluster's CA: {verdict.reason}")
            renewed = certs.new_ca(host.cfs.read(certs.CA_KEY), now, before)
            held.remaining()
            host.cfs.write(certs.CA_CERTIFICATE, renewed)


def _is_issued_by(certificate: x509.Certificate, ca: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(ca)
    except (InvalidSignature, TypeError, ValueError):
        return False
    try:
        authority = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
    except x509.ExtensionNotFound:
        return True
    # Some name the CA's certificate itself, and not only its key.
    return authority.authority_cert_serial_number in (None, ca.serial_number)


def _names(certificate: x509.Certificate, kind: x509.ObjectIdentifier) -> list[str | bytes]:
    return [attribute.value for attribute in certificate.subject.get_attributes_for_oid(kind)]


def _load(pem: bytes, what: str) -> x509.Certificate:
    try:
        return x509.load_pem_x509_certificate(pem)
    except ValueError as e:
        raise ClusterError(f"unable to read {what}: {e}") from e
