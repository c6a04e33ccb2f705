"""A QDevice by files: one that is carried to its server, and one that comes back."""

from __future__ import annotations

import base64
import datetime
import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.serialization import pkcs12
from cryptography.x509.oid import NameOID

from quorate.api.operations.cluster import qdevice as operations
from quorate.base.errors import ClusterError
from quorate.base.process.commands import Result
from quorate.cluster.keys.certificates import load_key, new_key
from quorate.cluster.quorum_device import qdevice_setup
from quorate.cluster.quorum_device.qdevice_files import KEY_FILE, NICKNAME, make_request, read_answer
from quorate.node.host import Host
from quorate.schema import ApiError, Context
from tests.support.cluster.qdevice_node import Reloading, node
from tests.unit.api.cluster_world import Api
from tests.unit.cluster.joinstand import Node

__all__ = ["node"]


@pytest.fixture
def member(node: Node) -> Node:
    (node.settings.mountpoint / "priv").mkdir(exist_ok=True)
    return node


def sign(script: str) -> bytes:
    """What the server's tool and the script make of the request."""
    found = re.search(r"<<'END'\n(.+?)END\n", script, re.DOTALL)
    assert found
    request = x509.load_der_x509_csr(base64.b64decode(found[1]))
    authority = load_key(new_key(2048))
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "QNet CA")])
    day = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)
    answer = b""
    for subject, key in ((name, authority.public_key()), (request.subject, request.public_key())):
        builder = x509.CertificateBuilder().subject_name(subject).issuer_name(name).public_key(key)
        builder = builder.serial_number(101).not_valid_before(day).not_valid_after(day.replace(year=2099))
        answer += builder.sign(authority, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    return answer


def test_the_answer_gives_all_nodes_the_key_and_its_certificate(member: Node) -> None:
    answer = sign(make_request(member.host))
    commands = Reloading(member.time, 0)
    installed: list[bytes] = []

    def run(argv: Sequence[str], **options: object) -> Result:
        if argv[-1].startswith("corosync-qdevice-net-certutil -m"):
            installed.append(Path(argv[-1].split()[-1]).read_bytes())
        return commands(argv)

    qdevice_setup.setup(replace(member.host, run=run), "10.0.0.9", force=False, answer=answer)
    assert len(installed) == 2
    key, certificate, _ = pkcs12.load_key_and_certificates(installed[0], None)
    assert key is not None
    assert certificate is not None
    assert certificate.subject.rfc4514_string() == "CN=lab"
    assert NICKNAME in pkcs12.load_pkcs12(installed[0], None).cert.friendly_name  # type: ignore[union-attr,operator]
    assert not any("ssh-copy-id" in line or "@10.0.0.9" in line for line in commands.called)
    left = [path.name for path in (member.settings.mountpoint / "priv").iterdir()]
    assert KEY_FILE.removeprefix("priv/") not in left
    assert not [name for name in left if name.endswith(".p12")]


def test_files_that_do_not_belong_together_are_refused(member: Node) -> None:
    with pytest.raises(ClusterError, match="has 0 certificates"):
        read_answer(member.host, b"nothing")
    answer = sign(make_request(member.host))
    with pytest.raises(ClusterError, match="damaged"):
        read_answer(member.host, answer.replace(b"MII", b"MIX"))
    make_request(member.host)
    with pytest.raises(ClusterError, match="answers another request"):
        read_answer(member.host, answer)
    (member.settings.mountpoint / KEY_FILE).unlink()
    with pytest.raises(ClusterError, match="run 'pvecm qdevice request' first"):
        read_answer(member.host, answer)


def test_the_api_refuses_before_it_begins(member: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    def host_of(_ctx: Context) -> Host:
        return member.host

    monkeypatch.setattr(operations, "host_of", host_of)
    monkeypatch.setattr("quorate.tasks.start_worker", lambda *args, **options: f"UPID:{args[0]}:{args[1]}")
    api = Api(member.settings)
    answer = sign(api("POST", "/cluster/config/qdevice/request")["script"]).decode()
    with pytest.raises(ApiError, match="has 0 certificates"):
        api("POST", "/cluster/config/qdevice", address="10.0.0.9", certificates="x")
    started = api("POST", "/cluster/config/qdevice", address="10.0.0.9", certificates=answer)
    assert started == "UPID:qdevice:10.0.0.9"
    assert api("PUT", "/cluster/config/qdevice") == "UPID:qdevice:"
    assert api("DELETE", "/cluster/config/qdevice") == "UPID:qdevice:"
