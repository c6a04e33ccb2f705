"""QDevice setup without SSH to the server: a script to run there, and the certificate file it returns."""

from __future__ import annotations

import base64
import re
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.serialization import pkcs12
from cryptography.x509.oid import NameOID

from quorate.base.errors import ClusterError
from quorate.cluster import conffile
from quorate.cluster.keys.certificates import load_key, new_key
from quorate.node.host import Host

KEY_FILE: Final = "priv/qdevice.key"
"""Stored in /etc/pve from the request until setup, so that any node can finish the setup."""
KEY_BITS: Final = 2048
"""The key size that the server's own tool uses."""
NICKNAME: Final = b"Cluster Cert"
"""The nickname under which the daemon looks up its certificate."""

_SCRIPT: Final = """#!/bin/sh
# Run this as root on the host with corosync-qnetd. It signs the certificate of the cluster '{cluster}' and
# writes {answer}, which you take back to the cluster.
set -e
store=/etc/corosync/qnetd/nssdb
command -v corosync-qnetd-certutil >/dev/null || {{
    echo "corosync-qnetd is missing: run 'apt install corosync-qnetd' first" >&2
    exit 1
}}
if corosync-qnetd-tool -l -c '{cluster}' 2>/dev/null | grep -q Cluster; then
    echo "this host already serves another cluster named '{cluster}': use another one" >&2
    exit 1
fi
[ -e "$store/qnetd-cacert.crt" ] || corosync-qnetd-certutil -i
request=$(mktemp)
trap 'rm -f "$request"' EXIT
base64 -d >"$request" <<'END'
{request}END
corosync-qnetd-certutil -s -c "$request" -n '{cluster}'
{{
    sed -n '/^-----BEGIN CERTIFICATE-----/,/^-----END CERTIFICATE-----/p' "$store/qnetd-cacert.crt"
    echo '-----BEGIN CERTIFICATE-----'
    base64 "$store/cluster-{cluster}.crt"
    echo '-----END CERTIFICATE-----'
}} >'{answer}'
systemctl enable --now corosync-qnetd
echo "Take {answer} to a node of the cluster, and run there:"
echo "pvecm qdevice setup ADDRESS --certificates {answer}"
"""
_CERTIFICATE: Final = re.compile(rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)


def make_request(host: Host) -> str:
    """Return the script for the server. The key stays in the cluster; a new request replaces the old one."""
    conffile.require_cluster(host)
    cluster = conffile.read(host).cluster_name or ""
    if not re.fullmatch(r"[A-Za-z0-9._-]+", cluster):
        raise ClusterError(f"the cluster's name '{cluster}' cannot be used for a QDevice")
    key_pem = new_key(KEY_BITS)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, cluster)])
    request = x509.CertificateSigningRequestBuilder().subject_name(subject)
    signed = request.sign(load_key(key_pem), hashes.SHA256()).public_bytes(serialization.Encoding.DER)
    host.cfs.write(KEY_FILE, key_pem, mode=0o600)
    return _SCRIPT.format(
        cluster=cluster, answer=f"qdevice-{cluster}.pem", request=base64.encodebytes(signed).decode()
    )


def read_answer(host: Host, answer: bytes) -> tuple[bytes, bytes]:
    """The server's CA as PEM, and the cluster's certificate with its key as PKCS #12. Raises ClusterError."""
    found = _CERTIFICATE.findall(answer)
    try:
        certificates = [x509.load_pem_x509_certificate(pem) for pem in found]
    except ValueError as e:
        raise ClusterError(f"the server's file is damaged: {e}") from e
    if len(certificates) != 2:
        raise ClusterError(f"the server's file has {len(found)} certificates, not its CA's and the cluster's")
    try:
        key = load_key(host.cfs.read(KEY_FILE))
    except FileNotFoundError as e:
        raise ClusterError("there is no request for a QDevice: run 'pvecm qdevice request' first") from e
    authority, own = certificates
    if own.public_key() != key.public_key():
        raise ClusterError("the server's file answers another request: run the newest one on the server")
    packed = pkcs12.serialize_key_and_certificates(NICKNAME, key, own, None, serialization.NoEncryption())
    return authority.public_bytes(serialization.Encoding.PEM), packed
