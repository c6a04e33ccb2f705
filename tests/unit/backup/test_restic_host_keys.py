"""An SFTP server is trusted only by a key."""

import pytest

from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.config.storage import Storage
from quorate.node.host import Host
from quorate.storage.backends.restic import setup
from quorate.storage.backends.restic.connection import address_of
from quorate.storage.names import StorageError

GREETING = "# vault:22 SSH-2.0-OpenSSH_10.0p2 Debian-7\n"
KEY = "vault ssh-ed25519 AAAAC3NzaC1lZDI1NTE5\n"


def test_greeting_that_openssh_10_prints_is_no_host_key(tmp_path):
    def scan(output):
        host = Host(settings=Settings(tmp_path), node="n1", run=lambda *_, **__: Result(0, output))
        address = address_of(Storage("restic", options={"repository": "sftp:me@vault:guests"}))
        return setup._scan_host_keys(host, address)

    assert scan(GREETING + KEY + GREETING) == KEY
    with pytest.raises(StorageError, match="no SSH server sends a host key"):
        scan(GREETING * 3)
