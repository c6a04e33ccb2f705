"""The parts of nodes with their own kernel that need no boot."""

import itertools

import pytest

from lab import Lab, LabError, WaitTimeoutError, wait_for
from lab.nodes.machine_boot import node_files
from lab.roots import archive


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"kernel": "xen"}, "Choose one of: shared, uml, qemu"),
        ({"zfs": True}, "Use --kernel qemu"),
        ({"kernel": "uml", "zfs": True}, "Use --kernel qemu"),
        ({"memory": 2048}, "Use --kernel uml or qemu"),
        ({"kernel": "qemu", "memory": 3}, "256 or more"),
        ({"kernel": "uml", "memory": 0}, "256 or more"),
    ],
)
def test_impossible_hardware_is_refused_before_the_lab_exists(options, message):
    lab = Lab(**options)
    with pytest.raises(LabError, match=message):
        lab.start()
    assert not lab.is_started


def test_unit_timeouts_are_scaled_and_unlimited_ones_stay():
    units = {
        "a.service": "[Service]\nTimeoutStartSec=5min\nTimeoutStopSec=20\n",
        "b.service": "[Service]\nTimeoutSec=infinity\nTimeoutStopSec=0\n",
    }
    files = node_files("", units, 10)
    scaled = files["/etc/systemd/system/a.service.d/lab-timeouts.conf"]
    assert scaled == "[Service]\nTimeoutStartSec=50min\nTimeoutStopSec=200\n"
    assert not [path for path in files if "b.service" in path]


def test_failed_build_is_not_cached_and_the_next_one_starts_empty(tmp_path):
    target = tmp_path / "image"

    def build(name, *, fail=False):
        with archive.building(target, "an image", 0) as partial:
            if partial:
                (partial / name).touch()
            if fail:
                raise LabError("interrupted")

    with pytest.raises(LabError, match="interrupted"):
        build("first", fail=True)
    assert not target.exists()
    build("second")
    build("third")
    assert [file.name for file in target.iterdir()] == ["second"]


def test_wait_continues_while_there_is_progress_and_times_out_without(monkeypatch):
    clock = itertools.count()
    monkeypatch.setattr("lab.waiting.time", type("Time", (), {"monotonic": clock.__next__, "sleep": bool}))
    polls = []
    with pytest.raises(WaitTimeoutError):
        wait_for(lambda: polls.append(1), timeout=3, what="nothing", progress=lambda: min(len(polls), 50))
    assert 50 < len(polls) < 55
