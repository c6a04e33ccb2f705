"""A memory transfer as QEMU tells of it: how it ends, and when it is given up."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import pytest

from quorate.base.clock import Clock
from quorate.guests.migration.protocol import MigrationError, UnreachableError
from quorate.guests.migration.vm.memory import Limits
from quorate.guests.migration.vm.transfer import offered_capabilities, send_memory

GIB = 1 << 30


class Qemu:
    """Says of each pass over the memory how the transfer stands; remembers what it was told."""

    def __init__(self, state: Callable[[int], dict[str, object]], *, kvm: bool = True) -> None:
        self.state, self.kvm = state, kvm
        self.passes = 0
        self.told: list[str] = []
        self.closed = 0
        self.jobs = [{"device": "drive-scsi0", "status": "ready", "ready": True, "offset": 1, "len": 1}]
        self.jobs[0] |= {"io-status": "ok", "busy": False}

    def execute(self, command: str, arguments: Mapping[str, Any] | None = None, **_: object) -> Any:
        self.told.append(command)
        if command == "query-migrate":
            self.passes += 1
            ram = {"transferred": GIB, "total": GIB, "remaining": 0, "dirty-sync-count": self.passes}
            return {"ram": ram} | self.state(self.passes)
        if command == "query-block-jobs":
            return self.jobs
        if command == "block-job-cancel":
            self.jobs[0]["status"] = "concluded"
        if command == "job-dismiss":
            self.jobs = []
        answers = {"query-migrate-capabilities": [], "query-kvm": {"enabled": self.kvm}}
        answers["query-named-block-nodes"] = []
        return answers.get(command, {"running": True})

    def wait_for_event(self, seconds: float) -> None:
        pass

    def close(self) -> None:
        self.closed += 1


def send(qemu: Qemu, check: Callable[[], None] = lambda: None, speed: int = 0) -> list[str]:
    said: list[str] = []
    now = [0.0]

    def sleep(seconds: float) -> None:
        now[0] += seconds or 0.1

    send_memory(
        qemu,  # type: ignore[arg-type]
        "unix:/m",
        Limits(speed=speed),
        target=["multifd"],
        tls=None,
        mirrored=["scsi0"],
        check=check,
        say=said.append,
        clock=Clock(monotonic=lambda: now[0], sleep=sleep),
    )
    return said


def test_disks_are_finished_while_the_guest_stands_still() -> None:
    states = ["active", "pre-switchover", "completed"]
    qemu = Qemu(lambda number: {"status": states[number - 1]})
    assert send(qemu)[-1] == "migration status: completed"
    assert qemu.told.index("block-job-cancel") < qemu.told.index("migrate-continue")
    assert "stop" not in qemu.told


def test_a_state_that_qemu_still_shows_is_not_taken_for_a_new_one() -> None:
    states = ["active", "pre-switchover", "pre-switchover", "completed"]
    qemu = Qemu(lambda number: {"status": states[number - 1]})
    send(qemu)
    assert qemu.told.count("block-job-cancel") == qemu.told.count("migrate-continue") == 1


def test_an_emulated_guest_is_paused_first() -> None:
    qemu = Qemu(lambda _: {"status": "completed"}, kvm=False)
    assert "VM uses software emulation - pausing it during RAM migration" in send(qemu)
    assert qemu.told.index("stop") < qemu.told.index("migrate")


def test_a_guest_that_writes_too_fast_is_slowed_and_then_left_where_it_is() -> None:
    def busy(number: int) -> dict[str, object]:
        throttle = min(99, 10 * number)
        return {"status": "active", "cpu-throttle-percentage": throttle, "expected-downtime": 9000}

    qemu = Qemu(busy)
    with pytest.raises(MigrationError, match="writes to its memory faster than the network"):
        send(qemu)
    assert 10 < qemu.passes < 30


def test_others_get_the_monitor_while_there_is_time() -> None:
    """Consoles need it. Near the end it is kept, since the guest waits for us."""

    def far(number: int) -> dict[str, object]:
        if number > 20:
            return {"status": "completed"}
        ram = {
            "transferred": 0,
            "total": GIB,
            "remaining": GIB if number <= 10 else GIB // 100,
            "mbps": 800.0,
        }
        return {"status": "active", "ram": ram}

    qemu = Qemu(far)
    send(qemu)
    assert qemu.closed == 10


def test_it_ends_when_the_target_is_gone_and_qemu_has_not_noticed() -> None:
    def gone() -> None:
        raise UnreachableError("the connection to the target was lost")

    with pytest.raises(UnreachableError):
        send(Qemu(lambda _: {"status": "active"}), gone)


def test_downtime_is_read_only_after_qemu_has_calculated_it() -> None:
    qemu = Qemu(
        lambda number: {"status": "completed", "total-time": number - 1, "downtime": 7 * (number - 1)}
    )
    assert any(line.endswith("downtime 7 ms") for line in send(qemu))


def test_transfer_without_progress_fails() -> None:
    with pytest.raises(MigrationError, match="no memory was transferred for 60 s"):
        send(Qemu(lambda _: {"status": "active"}))


def test_memory_is_not_completed_after_a_mirror_failed() -> None:
    qemu = Qemu(lambda _: {"status": "pre-switchover"})
    qemu.jobs[0] |= {"error": "No space left on device"}
    with pytest.raises(MigrationError, match="drive-scsi0: mirroring error: No space left"):
        send(qemu)
    assert "migrate-continue" not in qemu.told


def test_qemus_own_reason_is_told() -> None:
    with pytest.raises(MigrationError, match="migration status error: failed - broken pipe"):
        send(Qemu(lambda _: {"status": "failed", "error-desc": "broken pipe"}))


@pytest.mark.parametrize(
    ("major", "mib", "is_parallel"),
    [(7, 0, True), (7, 4, False), (7, 5, True), (10, 127, False), (10, 128, True)],
)
def test_multifd_is_off_on_both_sides_where_it_would_exceed_the_speed_limit(major, mib, is_parallel):
    chosen = []

    class MultifdQemu(Qemu):
        def execute(self, command, arguments=None, **_):
            if command == "query-version":
                return {"qemu": {"major": major}}
            if command == "query-migrate-capabilities":
                return [{"capability": "multifd"}]
            if command == "migrate-set-capabilities":
                chosen.extend(arguments["capabilities"])
            return super().execute(command, arguments)

    qemu = MultifdQemu(lambda _: {"status": "completed"})
    assert ("multifd" in offered_capabilities(qemu, Limits(speed=mib << 20))) == is_parallel
    send(qemu, speed=mib << 20)
    assert chosen == [{"capability": "multifd", "state": is_parallel}]
