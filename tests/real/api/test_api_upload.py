"""Uploads through real daemons, direct and through another node: complete, or no file at all."""

import contextlib
import hashlib
import json
import os
import shutil
import signal

import pytest

from lab.waiting import wait_for
from tests.real.api.api_host import ApiHost
from tests.support.private_mounts import mount, private_mounts

pytestmark = [pytest.mark.real, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

MIB = 1 << 20
CAPACITY = 24 * MIB
PIECE = bytes(range(256)) * 4096
PART = '--xYz\r\nContent-Disposition: form-data; name="{}"{}\r\n\r\n'
LAST = b"\r\n--xYz--\r\n"
SECONDS = 60


class NamedHost(ApiHost):
    """A node whose daemons have a host name of their own."""

    def __init__(self, name):
        self._name = name
        super().__init__()

    def _fill(self):
        self.node = self._name
        super()._fill()

    def command(self, code):
        return [
            "unshare",
            "--uts",
            "sh",
            "-ec",
            'hostname "$0"; exec "$@"',
            self.node,
            *super().command(code),
        ]


@pytest.fixture(scope="module")
def nodes():
    """n1, which forwards to n2, and n2 with a small storage."""
    n1, n2 = NamedHost("n1"), NamedHost("n2")
    n1.extra = f"from quorate.api.pveproxy import forward; forward.API_PORT = {n2.port}"
    n2.extra = "from quorate.cfs.client import Cfs; Cfs.guests_fresh = lambda _: {}"  # no pmxcfs runs
    for name in ("priv/authkey.key", "authkey.pub", "pve-www.key"):
        shutil.copyfile(n2.settings.mountpoint / name, n1.settings.mountpoint / name)
    (n1.settings.mountpoint / "nodes/n2").mkdir()
    certificate = (n2.settings.mountpoint / "nodes/n2/pve-ssl.pem").read_bytes()
    n1.put(n1.settings.mountpoint / "nodes/n2/pve-ssl.pem", certificate, 0o640)
    cluster = {"name": "lab", "version": 1, "nodes": 2, "quorate": 1}
    nodelist = {f"n{number}": {"id": number, "online": 1, "ip": "127.0.0.1"} for number in (1, 2)}
    for host in (n1, n2):
        members = {"nodename": host.node, "version": 1, "cluster": cluster, "nodelist": nodelist}
        host.put(host.settings.mountpoint / ".members", json.dumps(members).encode(), 0o640)
        host.put(
            host.settings.mountpoint / "storage.cfg", b"dir: small\n\tpath /small\n\tcontent iso\n", 0o640
        )
    n2.settings.at("/small").mkdir()
    with n1, contextlib.closing(n2), private_mounts():
        mount("tmpfs", n2.settings.at("/small"), "tmpfs", options=f"size={CAPACITY}")
        n2.start()
        yield n1, n2
        for name in list(n2.processes):
            n2.kill(name, signal.SIGTERM)


@pytest.fixture(params=["direct", "forwarded"])
def entry(request, nodes):
    """The node that the client talks to."""
    return nodes[request.param == "direct"]


@pytest.fixture
def isos(nodes):
    """The storage's ISO images. Each test starts with an old a.iso."""
    directory = nodes[1].settings.at("/small/template/iso")
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    (directory / "a.iso").write_bytes(b"old")
    return directory


@contextlib.contextmanager
def uploading(host, mib, **fields):
    """Send the head of a request for a.iso; the caller sends the file and `LAST`."""
    head = "".join(
        f"{PART.format(key, '')}{value}\r\n" for key, value in {"content": "iso", **fields}.items()
    )
    head += PART.format("filename", '; filename="a.iso"')
    headers = host.root_session().headers("POST") | {
        "Content-Type": "multipart/form-data; boundary=xYz",
        "Content-Length": str(len(head) + mib * MIB + len(LAST)),
    }
    with contextlib.closing(host._tls()) as connection:
        connection.request("POST", "/api2/json/nodes/n2/storage/small/upload", head.encode(), headers)
        yield connection


def names(directory):
    return sorted(file.name for file in directory.iterdir())


def wait_for_partial_file(isos):
    def has_data():
        return any(file.stat().st_size for file in isos.glob(".upload-*"))

    wait_for(has_data, timeout=SECONDS, what="the partial file")


def assert_only_old_file_remains(isos):
    wait_for(lambda: names(isos) == ["a.iso"], timeout=SECONDS / 3, what="the partial file to be deleted")
    assert (isos / "a.iso").read_bytes() == b"old"


def test_complete_upload_replaces_the_old_file(entry, isos):
    checksum = {"checksum": hashlib.sha256(PIECE * 8).hexdigest(), "checksum-algorithm": "sha256"}
    with uploading(entry, 8, **checksum) as connection:
        connection.send(PIECE * 8 + LAST)
        response = connection.getresponse()
        assert response.status == 200, response.reason
        assert json.load(response)["data"].startswith("UPID:n2:")
    wait_for(lambda: names(isos) == ["a.iso"], timeout=SECONDS, what="the file to get its name")
    assert (isos / "a.iso").read_bytes() == PIECE * 8


def test_broken_connection_leaves_no_partial_file(entry, isos):
    with uploading(entry, 8) as connection:
        connection.send(PIECE * 4)
        wait_for_partial_file(isos)
    assert_only_old_file_remains(isos)


def test_file_larger_than_the_free_space_is_refused_at_once(entry, isos):
    with uploading(entry, 10 << 10) as connection:
        response = connection.getresponse()
        assert (response.status, "not enough space" in response.reason) == (500, True), response.reason
    assert_only_old_file_remains(isos)


def test_disk_that_fills_up_meanwhile_leaves_no_partial_file(entry, isos):
    with uploading(entry, 16) as connection:
        connection.send(PIECE * 4)
        wait_for_partial_file(isos)
        (isos / "other").write_bytes(PIECE * 16)
        connection.send(PIECE * 12 + LAST)
        response = connection.getresponse()
        assert response.status == 500
        assert f"unable to write to '{isos}': No space left on device" in response.reason
    (isos / "other").unlink()
    assert_only_old_file_remains(isos)


@pytest.mark.long
@pytest.mark.parametrize(("number", "daemon"), [(0, "pveproxy"), (1, "pveproxy"), (1, "pvedaemon")])
def test_killed_daemon_leaves_no_partial_file(nodes, isos, number, daemon):
    with uploading(nodes[0], 8) as connection:
        connection.send(PIECE * 4)
        wait_for_partial_file(isos)
        nodes[number].kill(daemon)
        try:
            assert_only_old_file_remains(isos)
        finally:
            nodes[number].start_daemon(daemon)
