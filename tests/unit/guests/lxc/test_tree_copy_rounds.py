"""The rounds of a live copy miss no write through a memory mapping. rsync does not run here."""

import mmap
import os
import time
from types import SimpleNamespace

from quorate.guests.lxc.disks import tree_changes, tree_copy


def test_page_that_gets_dirty_during_a_slow_flush_is_copied_again(tmp_path, monkeypatch, request):
    source, forced = SimpleNamespace(fd=os.open(tmp_path, os.O_RDONLY)), []
    request.addfinalizer(lambda: os.close(source.fd))
    (tmp_path / "database").write_bytes(bytes(4096))
    copy = tree_copy.TreeCopy(SimpleNamespace(clock=time), "rootfs", speed=0, log=print)
    monkeypatch.setattr(tree_changes, "CLOCK_SLACK", 0)
    monkeypatch.setattr(copy, "_rsync", lambda _box, _options, paths, _is_live: forced.extend(paths) or 0)
    with (tmp_path / "database").open("r+b") as file, mmap.mmap(file.fileno(), 0) as pages:

        def slow_flush(_):
            time.sleep(0.02)  # a tick of the file system's clock
            pages[:3] = b"old"
            time.sleep(0.02)

        monkeypatch.setattr(tree_copy, "flush", slow_flush)
        copy.copy(source, None, is_live=True)
        copied = (tmp_path / "database").stat().st_mtime_ns
        pages[:3] = b"new"
    copy.copy(source, None)
    # A writeback in between would make the last write visible to rsync itself
    assert forced == [b"database"] or (tmp_path / "database").stat().st_mtime_ns > copied
