"""What the source of ``remote-migrate`` refuses, before the copy and after it."""

from dataclasses import replace

import pytest

from quorate.guests.workflows.registry import load_guest
from quorate.node.host import Host
from quorate.sites.errors import SiteError
from quorate.sites.remote import source
from tests.support.guests.vm_api import api as api

CONFIG = "nodes/n1/qemu-server/100.conf"
VM = "ide2: disks:100/vm-100-cloudinit.qcow2,media=cdrom\nscsi0: disks:100/vm-100-disk-0.raw\n"
DISK = "disks:100/vm-100-disk-1.raw"
REQUEST = source.Request(
    target_vmid=200,
    host="far",
    port=8006,
    token="any",
    fingerprint=None,
    storages={},
    bridges={},
    may_run=False,
    deletes=True,
)


@pytest.fixture
def host(api, monkeypatch):
    monkeypatch.setattr("quorate.sites.protection.nodes_without_sites", lambda _: [])
    monkeypatch.setattr(source.Migration, "_call", lambda *_, **__: {"blockers": []})
    return Host(settings=api.settings, node="n1", lookup=lambda _: [])


def migration(host, text="", **changes):
    host.cfs.write(CONFIG, (VM + text).encode())
    return source.Migration(load_guest(host, 100), replace(REQUEST, **changes))


@pytest.mark.parametrize(
    ("text", "name"),
    [
        (f"scsi1: {DISK},shared=1\n", "scsi1"),
        (f"scsi1: {DISK},replicate=0\n", "scsi1"),
        (f"unused0: {DISK}\n", "unused0"),
        (f"\n[PENDING]\nsata0: {DISK}\n", "the pending change of sata0"),
    ],
)
def test_delete_is_refused_for_a_volume_that_is_not_sent(host, text, name):
    assert f"would destroy what stays behind ({name})" in " ".join(migration(host, text).plan().blockers)


@pytest.mark.parametrize("text", ["", "scsi1: disks:101/vm-101-disk-0.raw,shared=1\n"])
def test_delete_accepts_cloud_init_and_another_guests_disk(host, text):
    assert not migration(host, text).plan().blockers


def test_pending_change_is_reported_as_staying_behind(host):
    (effect,) = migration(host, "\n[PENDING]\nmemory: 64\n", deletes=False).plan().effects
    assert "the pending change of memory" in effect.text


def test_paused_vm_is_refused_before_the_copy(host, monkeypatch):
    paused = migration(host, may_run=True)
    monkeypatch.setattr(type(load_guest(host, 100)), "is_stopped", lambda _: False)
    monkeypatch.setattr(source, "running_state", lambda *_: (True,))
    assert "is paused" in " ".join(paused.plan().blockers)


@pytest.mark.parametrize("change", [f"scsi1: {DISK},replicate=0\n", "protection: 1\n"])
def test_guest_that_has_changed_during_the_copy_stays(host, monkeypatch, change):
    monkeypatch.setattr(source.pairing, "add_for_migration", lambda *_, **__: None)
    monkeypatch.setattr(source.Migration, "_copy", lambda *_: host.cfs.write(CONFIG, (VM + change).encode()))
    monkeypatch.setattr(source.Migration, "_follow", lambda *_: pytest.fail("the guest was handed over"))
    with pytest.raises(SiteError, match="has changed during the copy"):
        migration(host).run("UPID", lambda: pytest.fail("the guest was destroyed"))
