"""A private CA that works on Debian 12 also works under Python 3.13."""

import ssl
import subprocess
from http.client import HTTPSConnection

import pytest

from quorate.base.tls_client import client_context
from tests.support.notification_servers import HOST, Http, serving

CERTIFICATES = f"""
new='openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
$new -subj /CN=ca -keyout ca.key -out ca.pem
$new -subj /CN=server -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key \\
    -addext subjectAltName=IP:{HOST}
"""


def test_ca_without_key_usage_is_accepted_once_trusted(tmp_path, monkeypatch):
    subprocess.run(["sh", "-ec", CERTIFICATES], cwd=tmp_path, check=True, capture_output=True)
    strict = ssl.create_default_context()
    strict.verify_flags |= ssl.VERIFY_X509_STRICT  # the default since Python 3.13
    monkeypatch.setattr(ssl, "create_default_context", lambda **_: strict)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    context = client_context()
    with serving(Http, tls=tls) as server:
        connection = HTTPSConnection(HOST, server.port, timeout=30, context=context)
        with pytest.raises(ssl.SSLCertVerificationError):
            connection.connect()
        context.load_verify_locations(tmp_path / "ca.pem")
        connection.connect()
        connection.close()
