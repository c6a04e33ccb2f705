"""Packets of a real Corosync, which say whose key its cluster has."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from quorate.corosync.signature import is_signed_with
from quorate.node.net.udp_echo import Echo, Place
from tests.real.corosync.corosync_host import config, corosync_host, wait_until

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(
        os.geteuid() != 0 or not Path("/usr/sbin/corosync").exists(),
        reason="needs root and Debian's package corosync",
    ),
]
KEY = bytes(range(256))


def test_a_packet_tells_whether_its_cluster_has_a_key(tmp_path: Path) -> None:
    def body() -> None:
        with Echo(b"none of these ", [Place("127.0.0.9", 5405)]) as echo:
            wait_until(lambda: "127.0.0.1" in echo.strangers)
        packet = echo.strangers["127.0.0.1"]
        assert is_signed_with(KEY, packet)
        assert not is_signed_with(KEY[::-1], packet)
        assert not is_signed_with(KEY, packet[:-1])

    with corosync_host(tmp_path) as host:
        Path(f"/proc/{host.pid}/root/etc/corosync/authkey").write_bytes(KEY)
        host.write_config(config([(1, "127.0.0.1"), (2, "127.0.0.9")]).replace("secauth: off", "secauth: on"))
        host.start()
        host.run(body)
