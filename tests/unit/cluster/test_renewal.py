"""The daily look at the node's certificate (pvecm 4.5), and the command that takes it (pvecm 11)."""

from __future__ import annotations

import datetime
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from quorate.base.errors import ClusterError
from quorate.cli.daemons import pveupdate
from quorate.cluster.keys import certificates as certs, nodefiles, renewal
from quorate.tasks import TaskStore, TaskStoreError
from tests.unit.cluster.joinstand import NOW, Node

START = datetime.datetime.fromtimestamp(NOW, datetime.UTC)
DAY = datetime.timedelta(days=1)
RELOAD = "systemctl reload-or-restart pveproxy"


@pytest.fixture(scope="module")
def key() -> bytes:
    return certs.new_key(2048)


@pytest.fixture(scope="module")
def ca(key: bytes) -> bytes:
    return certs.new_ca(key, START)


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, key: bytes) -> Node:
    monkeypatch.setattr(certs, "new_key", lambda bits: key)
    found = Node(tmp_path)
    nodefiles.generate_node_files(found.host)
    return found


def made(ca: bytes, key: bytes, when: datetime.datetime = START) -> bytes:
    return certs.new_node_certificate(
        ca_pem=ca, ca_key_pem=key, key_pem=key, node="n2", ip="10.0.0.2", domain=None, serial=1, now=when
    )


@pytest.mark.parametrize(
    ("days", "renew", "reason"),
    [
        (0, False, "it is valid until 2025-11-12"),
        (-1, False, "it is valid until 2025-11-12"),
        (-2, True, "it is valid for more than 2 years, until 2025-11-12"),
        (729 - 15, False, "it is valid until 2025-11-12"),
        (729 - 14, True, "it expires on 2025-11-12"),
        (728, True, "it expires on 2025-11-12"),
        (729, True, "it expired on 2025-11-12"),
        (3000, True, "it expired on 2025-11-12"),
    ],
)
def test_when_a_certificate_is_due(ca: bytes, key: bytes, days: int, renew: bool, reason: str) -> None:
    """Made at day 0, backdated by one day, for 730 days."""
    assert renewal.judge(made(ca, key), ca, START + days * DAY) == renewal.Verdict(renew, reason)


def foreign(key: bytes) -> bytes:
    """Made by somebody else, and put in the place of the node's own."""
    private = certs.load_key(key)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "pve.example.org")])
    made = x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(private.public_key())
    made = made.serial_number(7).not_valid_before(START).not_valid_after(START + 90 * DAY)
    return made.sign(private, hashes.SHA256()).public_bytes(Encoding.PEM)


def test_certificates_of_others_are_left_alone(ca: bytes, key: bytes) -> None:
    left = renewal.judge(foreign(key), ca, START + 3000 * DAY)
    assert left == renewal.Verdict(False, "it was not issued by the cluster's CA")
    with pytest.raises(ClusterError, match="unable to read the node's certificate"):
        renewal.judge(b"nothing", ca, START)


def test_a_certificate_of_the_ca_before_is_replaced(ca: bytes, key: bytes) -> None:
    other_key = certs.new_key(2048)
    for issuer, signer in ((certs.new_ca(other_key, START), other_key), (certs.new_ca(key, START), key)):
        verdict = renewal.judge(made(issuer, signer), ca, START)
        assert verdict == renewal.Verdict(True, "the cluster's CA has been replaced")


def test_a_due_certificate_is_replaced_and_served(node: Node) -> None:
    path = certs.node_certificate("n2")
    before = node.host.cfs.read(path)
    assert not renewal.renew_if_due(node.host)
    assert node.host.cfs.read(path) == before
    assert RELOAD not in node.commands.called
    node.time.wait(720 * 86400)
    assert renewal.renew_if_due(node.host)
    found = x509.load_pem_x509_certificate(node.host.cfs.read(path))
    assert found.not_valid_after_utc == START + (720 + 729) * DAY
    assert node.commands.called.count(RELOAD) == 1
    assert not renewal.renew_if_due(node.host)


def load(node: Node, path: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(node.host.cfs.read(path))


def test_the_ca_is_renewed_two_years_before_its_end(node: Node) -> None:
    """With the same key and name, so that certificates of both are good for those who trust either."""
    before, certificate = load(node, certs.CA_CERTIFICATE), load(node, certs.node_certificate("n2"))
    node.time.wait((3649 - 745) * 86400)
    renewal.renew_if_due(node.host)
    assert load(node, certs.CA_CERTIFICATE) == before
    node.time.wait(86400)
    renewal.renew_if_due(node.host)
    after = load(node, certs.CA_CERTIFICATE)
    assert (after.subject, after.public_key()) == (before.subject, before.public_key())
    assert after.serial_number != before.serial_number
    assert after.not_valid_after_utc == START + (3649 - 744 + 3649) * DAY
    certificate.verify_directly_issued_by(after)
    load(node, certs.node_certificate("n2")).verify_directly_issued_by(before)


def test_made_by_a_clock_that_was_ahead(node: Node) -> None:
    node.time.wait(-3 * 365 * 86400 + 800 * 86400)  # years behind what the certificates say
    assert renewal.renew_if_due(node.host)
    now = START + (800 - 3 * 365) * DAY
    for path in (certs.CA_CERTIFICATE, certs.node_certificate("n2")):
        assert load(node, path).not_valid_before_utc <= now
    assert not renewal.renew_if_due(node.host)


def test_a_wrong_clock_renews_nothing(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    before = node.host.cfs.read(certs.node_certificate("n2"))
    node.time.wait(-NOW)
    assert not renewal.renew_if_due(node.host)
    assert node.said.out[-1] == "leaving the certificate as it is: this node's clock is wrong"
    node.time.wait(NOW + 720 * 86400)
    monkeypatch.setattr(renewal, "other_clocks", lambda settings: [NOW, NOW + 1])
    assert not renewal.renew_if_due(node.host)
    assert node.host.cfs.read(certs.node_certificate("n2")) == before


def test_a_ca_put_there_by_hand_is_followed(node: Node, key: bytes) -> None:
    own = foreign(key)
    node.host.cfs.write(certs.CA_CERTIFICATE, own)
    assert renewal.renew_if_due(node.host)
    load(node, certs.node_certificate("n2")).verify_directly_issued_by(x509.load_pem_x509_certificate(own))
    node.time.wait(80 * 86400)
    with pytest.raises(ClusterError, match="CA expires in less than 2 weeks"):
        renewal.renew_if_due(node.host)


@pytest.mark.parametrize(
    "private", [ec.generate_private_key(ec.SECP256R1()), ed25519.Ed25519PrivateKey.generate()]
)
def test_a_ca_of_ones_own_may_have_any_kind_of_key(node: Node, private: Any) -> None:
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Our CA")])
    own = x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(private.public_key())
    own = own.serial_number(7).not_valid_before(START).not_valid_after(START + 3650 * DAY)
    ca = own.sign(private, hashes.SHA256() if hasattr(private, "curve") else None)
    pem = private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    # Saved by Windows, with a line of text before it.
    node.host.cfs.write(certs.CA_KEY, b"\xef\xbb\xbfkey\r\n" + pem.replace(b"\n", b"\r\n"))
    node.host.cfs.write(certs.CA_CERTIFICATE, ca.public_bytes(Encoding.PEM))
    assert renewal.renew_if_due(node.host)
    load(node, certs.node_certificate("n2")).verify_directly_issued_by(ca)
    assert not renewal.renew_if_due(node.host)


def test_a_ca_without_its_key_signs_nothing(node: Node) -> None:
    other = rsa.generate_private_key(65537, 2048)
    pem = other.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    node.host.cfs.write(certs.CA_CERTIFICATE, certs.new_ca(pem, START))
    with pytest.raises(ClusterError, match="is not the key of"):
        renewal.renew_if_due(node.host)


def test_a_node_that_was_off_for_long_looks_before_it_serves(node: Node) -> None:
    node.time.wait(1000 * 86400)
    nodefiles.updatecerts(node.host, silent=True)
    now = START + 1000 * DAY
    assert load(node, certs.node_certificate("n2")).not_valid_after_utc == now + 729 * DAY
    assert RELOAD not in node.commands.called


def test_without_quorum_or_files_nothing_is_done(node: Node) -> None:
    node.time.wait(720 * 86400)
    (node.settings.mountpoint / certs.CA_CERTIFICATE).unlink()
    assert not renewal.renew_if_due(node.host)
    assert "'pvecm updatecerts' makes it" in node.said.out[-1]
    node.unmount()
    assert not renewal.renew_if_due(node.host)
    assert node.said.out[-1] == "no quorum: leaving the certificate as it is"


def test_a_job_that_fails_hinders_no_other(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    cleaned: list[TaskStore] = []

    def clean(store: TaskStore) -> int:
        cleaned.append(store)
        return 3

    monkeypatch.setattr(TaskStore, "clean", clean)
    node.host.cfs.write(certs.node_certificate("n2"), b"nothing")
    assert pveupdate.update(node.host) == 1
    assert len(cleaned) == 1
    assert node.said.err[0].startswith(
        "unable to renew the certificate: unable to read the node's certificate"
    )
    assert node.said.out[-1] == "removed 3 old task logs"


def test_both_jobs(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    assert pveupdate.update(node.host) == 0
    assert node.said.err == []

    def fail(store: TaskStore) -> int:
        raise TaskStoreError("no luck")

    monkeypatch.setattr(TaskStore, "clean", fail)
    assert pveupdate.update(node.host) == 1
    assert node.said.err == ["unable to remove old task logs: no luck"]


def test_the_command_takes_no_arguments(capsys: pytest.CaptureFixture[str]) -> None:
    assert pveupdate.main(["--help"]) == 2
    assert capsys.readouterr().err == "usage: pveupdate\n"
