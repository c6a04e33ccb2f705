"""A storage that refuses writes is recognized."""

import errno
import os
import threading

import pytest

from quorate.storage.backends.files import write_probe
from quorate.storage.names import StorageError
from quorate.storage.stall import StalledError


@pytest.fixture
def driver(world):
    world[1].activate("all")
    return world[1].driver("all")


def refuse_writes(monkeypatch, number):
    def mkdir(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "mkdir", mkdir)


def test_probe_leaves_nothing(world, driver):
    before = sorted(world[0].rglob("*"))
    driver.check_writable()
    world[1].driver("files").check_writable()  # its directory is created on first use
    assert sorted(world[0].rglob("*")) == before


@pytest.mark.parametrize("number", [errno.EROFS, errno.EACCES, errno.EIO])
def test_refused_write_names_node_and_cause(world, driver, monkeypatch, number):
    refuse_writes(monkeypatch, number)
    with pytest.raises(StorageError, match=f"'all' is not writable on node 'n1'.*{os.strerror(number)}"):
        driver.check_writable()
    world[1].driver("cds").check_writable()


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_full_storage_is_writable(driver, monkeypatch, number):
    refuse_writes(monkeypatch, number)
    driver.check_writable()


def test_hanging_server_is_named(world, monkeypatch):
    released = threading.Event()
    monkeypatch.setattr(write_probe, "TIMEOUT", 0.05)
    monkeypatch.setattr(os, "mkdir", lambda *_: released.wait(60))
    with pytest.raises(StalledError, match="server 'nas'"):
        world[1].driver("nas").check_writable()
    released.set()
