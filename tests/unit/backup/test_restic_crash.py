"""restic 0.14 sometimes crashes while it aborts a backup, before it has printed the reason."""

import os
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from quorate.storage.backends.restic.process import Call, ResticError, execute

PANIC = b"""panic: runtime error: invalid memory address or nil pointer dereference
goroutine 53 [running]:
github.com/restic/restic/internal/archiver.(*BlobSaver).Save(0x0, {0x104abd0, 0xc0000804c0}, 0x2)
"""


def test_crash_names_the_likely_cause_without_the_stack():
    def launch(_argv, _environment, stdio):
        os.write(stdio[2], PANIC)
        return nullcontext(SimpleNamespace(pid=os.getpid(), wait=lambda _: 2))

    connection = SimpleNamespace(storage="small", options=list, environment=dict)
    with pytest.raises(ResticError, match=r"check the repository's free space.*nil pointer") as error:
        execute(connection, Call("save the backup", ["backup"]), "n1", launch)
    assert "BlobSaver" not in str(error.value)
