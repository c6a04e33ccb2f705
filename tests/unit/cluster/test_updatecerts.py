"""`pvecm updatecerts`: how long it waits for quorum, and what stands in the way of its links."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from quorate.cluster.keys import nodefiles
from quorate.config.storage import read_storages
from tests.unit.cluster.joinstand import Node


@pytest.mark.parametrize(
    ("silent", "certificate", "seconds"),
    [(True, True, 20), (True, False, 80), (False, True, 80)],
)
def test_the_web_server_waits_for_its_first_certificate_only(
    tmp_path: Path, silent: bool, certificate: bool, seconds: int
) -> None:
    node = Node(tmp_path)
    own = node.settings.mountpoint / "nodes/n2"
    own.mkdir(parents=True)
    if certificate:
        (own / "pve-ssl.pem").write_text("certificate")
    node.unmount()
    with pytest.raises(nodefiles.UpdateTimeoutError):
        nodefiles.updatecerts(node.host, silent=silent)
    assert node.time.passed == pytest.approx(seconds, abs=1)


def test_a_schedule_of_the_host_itself_is_set_aside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also where /root is another file system."""
    node = Node(tmp_path)
    (node.settings.mountpoint / "vzdump.cron").write_text("# cluster\n")
    own = node.settings.at("/etc/cron.d/vzdump")
    own.parent.mkdir(parents=True)
    own.write_text("# own\n")
    node.settings.at("/root").mkdir(exist_ok=True)

    def rename(*_: object, **__: object) -> None:
        raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))

    monkeypatch.setattr(os, "rename", rename)
    nodefiles.link_vzdump_cron(node.host)
    assert own.read_text() == "# cluster\n"
    assert node.settings.at("/root/etc_cron_vzdump.org").read_text() == "# own\n"


def test_storage_config_is_created_with_the_defaults_and_never_replaced(tmp_path: Path) -> None:
    node = Node(tmp_path)
    file = node.settings.mountpoint / "storage.cfg"
    nodefiles.updatecerts(node.host, silent=True)
    assert file.read_text().startswith("dir: local\n")
    assert read_storages(file.read_text()) == read_storages("")  # including that all backups are kept
    file.write_text("")
    nodefiles.updatecerts(node.host, silent=True)
    assert file.read_text() == ""
