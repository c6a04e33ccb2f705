"""An evacuation ends with every guest moved, or staying with its reason."""

from __future__ import annotations

from quorate.base.clock import Clock
from quorate.guests.core.errors import GuestError
from quorate.guests.core.startup import LocalGuest
from quorate.guests.migration.evacuation import Stayed, evacuate


class Job:
    def __init__(self, mover: Mover, ends: int, status: str) -> None:
        self.mover, self.ends, self.result = mover, ends, status
        mover.running += 1
        mover.most = max(mover.most, mover.running)

    def status(self) -> str | None:
        if self.mover.now < self.ends:
            return None
        self.mover.running -= 1
        return self.result


class Mover:
    """Each migration lasts as many seconds as the last digit of the guest's number says."""

    def __init__(self, obstacles: dict[int, list[str]], results: dict[int, str]) -> None:
        self._obstacles, self._results = obstacles, results
        self.now, self.running, self.most = 0.0, 0, 0
        self.begun: list[int] = []

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def obstacles(self, guest: LocalGuest) -> list[str]:
        return self._obstacles.get(guest.vmid, [])

    def move(self, guest: LocalGuest) -> Job:
        self.begun.append(guest.vmid)
        result = self._results.get(guest.vmid, "OK")
        if result == "refused":
            raise GuestError("unable to start the task")
        return Job(self, int(self.now) + guest.vmid % 10, result)


def test_each_guest_is_moved_or_stays_with_its_reason() -> None:
    guests = [LocalGuest(vmid=vmid, kind="qemu") for vmid in (1005, 107, 101, 103, 104, 102)]
    obstacles = {103: ["Has local disks: local:103/vm-103-disk-0.raw", "Has local resources: hostpci0"]}
    mover = Mover(obstacles, {104: "migration aborted: no space", 102: "refused", 107: "WARNINGS: 1"})
    said: list[str] = []
    clock = Clock(sleep=mover.sleep)
    stayed = evacuate(guests, mover, workers=2, say=said.append, clock=clock)
    assert mover.begun == [101, 102, 104, 107, 1005]
    assert mover.most == 2
    assert mover.running == 0
    assert stayed == [
        Stayed(guests[5], "unable to start the task"),
        Stayed(guests[3], "Has local disks: local:103/vm-103-disk-0.raw; Has local resources: hostpci0"),
        Stayed(guests[4], "migration aborted: no space"),
    ]
    moved = {line.removesuffix(" was moved") for line in said if line.endswith(" was moved")}
    assert moved == {"VM 101", "VM 107", "VM 1005"}


def test_nothing_to_move() -> None:
    assert evacuate([], Mover({}, {}), workers=1, say=print, clock=Clock()) == []
