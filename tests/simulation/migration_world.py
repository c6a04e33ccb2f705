"""Two nodes and a cluster file system in memory, on which `migrate` runs while everything around it fails.

Every effect is a moment at which a fault may strike: before it, or after it but before its answer. What must
hold at any moment is checked at each; what must hold in the end after all has healed and both nodes have
settled what they recorded.

The real `transfer` and block job runner drive a simulated QEMU, whose guest keeps writing to its disk.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from quorate.guests.migration.incoming import Incoming, Stage
from quorate.guests.migration.protocol import (
    Answer,
    MigrationError,
    Phase,
    Place,
    UndecidedError,
    UnreachableError,
    migrate,
    settle,
)
from quorate.guests.migration.sockets import failing
from quorate.guests.migration.vm import transfer
from quorate.guests.migration.vm.memory import Limits
from tests.support.simulated_qemu import SimulatedQemu

SOURCE, TARGET = "source", "target"
DISK = {SOURCE: "old disk", TARGET: "new disk"}
FAULTS = (
    "target full",
    "network cut",
    "source without quorum",
    "target without quorum",
    "abort",
    "worker killed",
    "agent killed",
    "source's QEMU killed",
    "target's QEMU killed",
    "source loses power",
    "target loses power",
    "move unclear",
    "move lost",
)
STORAGE_FAULTS = ("target storage hangs", "mirror cancelled")
"""Not in the guide's table."""
PATIENCE = 60
"""How often the source looks for a decision before it gives up."""


class WrongError(AssertionError):
    """Something happened that never may."""


class KilledError(BaseException):
    """A process of ours ends here and does nothing more."""


@dataclass
class Process:
    """A guest's QEMU. ``memory``: how much the guest had lived through when this copy was made."""

    running: bool
    memory: int
    complete: bool = True


@dataclass
class World:
    faults: dict[int, str] = field(default_factory=dict)
    """At which moment what strikes."""
    running: bool = True
    lasts: int = 10
    """Moments until a cut, or a node without power, is back."""
    now: int = 0
    file: str = SOURCE
    locked: bool = False
    text: str = "old disk"
    later_move: bool = False
    """The source moved the file when it was cut off; its copy wins at the merge."""
    processes: dict[str, Process] = field(default_factory=dict)
    disks: dict[str, set[str]] = field(default_factory=lambda: {SOURCE: {"old disk"}, TARGET: set()})
    records: dict[str, str | Stage] = field(default_factory=dict)
    unsure: Stage | None = None
    """What the target's disk may hold instead of its record."""
    until: dict[str, int] = field(default_factory=dict)
    """What is broken, and when it is whole again."""
    lost: bool = False
    """The guest may be off in the end: it was killed while it ran, or no copy is up to date any more, or its
    owner lost power."""
    killed: set[str] = field(default_factory=set)
    """Where its process was killed; with a second fault there may be no way to the copy that is left."""
    struck: int = 0
    full: bool = False
    move: str = ""
    """What will go wrong with the move of the file."""
    aborted: bool = False
    shielded: bool = False
    connected: bool = True
    """The agent on the target hears the source's worker."""
    log: list[str] = field(default_factory=list)
    phase: Phase = Phase.LOCK
    phases: list[Phase] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.qemu = SourceQemu(self)
        if self.running:
            self.processes[SOURCE] = Process(running=True, memory=0)

    def begin(self, phase: Phase) -> None:
        self.phase = phase

    # Time and faults

    def moment(self, what: str) -> None:
        """One passes: the guest lives on, a fault may strike, what must always hold is checked."""
        self.now += 1
        self.phases.append(self.phase)
        for thing in [thing for thing, end in self.until.items() if end <= self.now]:
            del self.until[thing]
            if thing == "quorum source" and self.later_move:
                self.later_move = False
                if self.file == SOURCE:
                    self.file, self.text = TARGET, "new disk"
        for process in self.processes.values():
            if process.running:
                process.memory += 1
        if SOURCE in self.processes and self.processes[SOURCE].running:
            self.qemu.write()
        self.qemu.hangs = not self.is_whole("storage")
        fault = self.faults.pop(self.now, None)
        self.log.append(f"{self.now:3} {what}{f' <- {fault}' if fault else ''}")
        if fault:
            self.strike(fault)
        self.check()

    def strike(self, fault: str) -> None:
        self.struck += 1
        end = self.now + self.lasts
        if fault == "network cut":
            self.until["link"] = end
            self.connected = False
        elif fault.endswith("without quorum"):
            self.until[f"quorum {fault.split()[0]}"] = end
        elif fault == "target full":
            self.full = self.qemu.full = True
        elif fault == "target storage hangs":
            self.until["storage"] = end
            self.qemu.hangs = True
        elif fault == "mirror cancelled":  # by somebody on the monitor: it ends without an error
            if self.qemu.job and self.qemu.job["ready"]:
                self.qemu._conclude()
        elif fault.startswith("move"):
            self.move = fault
        elif fault == "abort":
            self.aborted = True
        elif fault == "worker killed":
            self.connected = False
            raise KilledError
        elif fault == "agent killed":
            self.connected = False
        elif fault.endswith("QEMU killed"):
            self.kill(fault.split("'")[0])
        elif fault.endswith("loses power"):
            node = fault.split()[0]
            if self.file == node and self.processes.get(node):
                self.lost = True
            self.kill(node)
            self.connected = False
            self.until[f"power {node}"] = end
            if node == TARGET and self.unsure and self.lasts % 2:
                self.records[TARGET] = self.unsure
            if node == SOURCE:
                raise KilledError

    def kill(self, node: str) -> None:
        newest = self.newest()
        process = self.processes.pop(node, None)
        others = [each for each in self.processes.values() if each.complete and each.memory == newest]
        if process:
            self.killed.add(node)
        if process and (process.running or not others):
            self.lost = True

    def newest(self) -> int:
        return max((each.memory for each in self.processes.values()), default=0)

    def is_whole(self, thing: str) -> bool:
        return thing not in self.until

    def quorate(self, node: str) -> bool:
        return self.is_whole(f"quorum {node}") and self.is_whole(f"power {node}")

    def check(self) -> None:
        if sum(process.running for process in self.processes.values()) > 1:
            raise WrongError("the guest runs on both nodes")

    def cont(self, node: str) -> None:
        process = self.processes[node]
        if not process.complete or process.memory < self.newest():
            raise WrongError(f"{node} continues a guest with old memory")
        if DISK[node] not in self.disks[node]:
            raise WrongError(f"{node} continues a guest without its disk")
        if node == TARGET:
            self.check_copy()
        process.running = True

    def check_copy(self) -> None:
        if self.running and self.qemu.copied != self.qemu.written:
            raise WrongError("the disk on the target lacks writes that the guest has flushed")

    def free(self, node: str, disk: str) -> None:
        if node in self.processes:
            raise WrongError(f"{node} frees the disk of a process")
        if self.file == node and self.text == disk:
            raise WrongError(f"{node} frees the guest's only disk")
        if node == SOURCE:
            self.check_copy()
        self.disks[node].discard(disk)

    def alone(self) -> None:
        """The agent has lost the source, or was started again: it decides by itself."""
        if self.is_whole("power target") and TARGET in self.records:
            with suppress(MigrationError):
                Incoming(Agent(self), running=self.running).decide()


class SourceQemu(SimulatedQemu):
    """The source's monitor: a moment passes at each command that polls or changes a transfer."""

    MOMENTS = ("query-block-jobs", "query-migrate", "block-job-cancel", "migrate-continue")

    def __init__(self, world: World) -> None:
        super().__init__()
        self.world = world
        self.step: Callable[[str], None] = world.moment

    def execute(self, command, arguments=None, **options):
        world = self.world
        if command in self.MOMENTS:
            self.step(command)
        self.gone = SOURCE not in world.processes
        if not world.connected or TARGET not in world.processes:
            self._yank({})
            if self.migration not in (None, "completed", "cancelled"):
                self.migration = "failed"
        if command == "migrate-continue" and self.migration == "failed":
            raise MigrationError("broken pipe")
        response = super().execute(command, arguments, **options)
        if self.migration == "pre-switchover":
            world.processes[SOURCE].running = False
        if command == "query-migrate" and self.migration == "completed" and TARGET in world.processes:
            target = world.processes[TARGET]
            target.memory, target.complete = world.processes[SOURCE].memory, True
        return response


class Agent:
    """The target's node, as `Incoming` sees it."""

    def __init__(self, world: World) -> None:
        self.world = world

    def _do(self, what: str) -> None:
        self.world.moment(f"target: {what}")
        if not self.world.is_whole("power target"):
            raise UnreachableError("it has no power")

    def stage(self) -> Stage:
        stage = self.world.records.get(TARGET, Stage.NONE)
        assert isinstance(stage, Stage)
        return stage

    def record(self, stage: Stage, *, durable: bool = True) -> None:
        self._do(f"record {stage.name}")
        self.world.unsure = None if durable else self.stage()
        self.world.records[TARGET] = stage

    def forget(self) -> None:
        self._do("forget")
        self.world.records.pop(TARGET, None)
        self.world.unsure = None

    def start(self) -> None:
        self._do("start")
        if self.world.full:
            raise MigrationError("no space left on device")
        self.world.disks[TARGET].add("new disk")
        self.world.processes[TARGET] = Process(running=False, memory=0, complete=False)

    def is_complete(self) -> bool:
        return TARGET in self.world.processes and self.world.processes[TARGET].complete

    def place(self) -> Place | None:
        self._do("look for the file")
        return Place(self.world.file) if self.world.quorate(TARGET) else None

    def is_locked(self) -> bool:
        return self.world.locked

    def is_taken_over(self) -> bool:
        return self.world.file == TARGET and not self.world.locked

    def give_back(self) -> None:
        self._do("give back")
        if not self.world.quorate(TARGET):
            raise MigrationError("no quorum")
        self.world.file = SOURCE

    def cont(self) -> bool:
        self._do("cont")
        if self.world.file != TARGET:
            raise WrongError("the target runs a guest that is not its own")
        if TARGET not in self.world.processes:
            return False
        self.world.cont(TARGET)
        return True

    def unlock(self) -> None:
        self._do("unlock")
        if not self.world.quorate(TARGET):
            raise MigrationError("no quorum")
        self.world.locked = False

    def kill(self) -> None:
        self._do("kill")
        self.world.processes.pop(TARGET, None)

    def check_disks(self) -> None:
        self._do("check disks")
        if "new disk" not in self.world.disks[TARGET]:
            raise WrongError("the guest is on the target without its disk")

    def free_disks(self) -> None:
        self._do("free disks")
        if not self.world.is_whole("storage"):
            raise MigrationError("the storage does not respond")
        self.world.free(TARGET, "new disk")


class FarTarget:
    """The target, as the source sees it through a connection that may break."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.incoming = Incoming(Agent(world), running=world.running)

    def _ask(self, call: Callable[[], Answer | None], *, reconnect: bool = False) -> Answer | None:
        world = self.world
        world.moment(f"source: ask {call.__name__}")
        reachable = world.is_whole("link") and world.is_whole("power target")
        if reconnect and reachable:
            world.connected = True
        if not (reachable and world.connected):
            raise UnreachableError("no answer from the target")
        answer = call()
        world.moment(f"source: hear of {call.__name__}")
        if not (world.is_whole("link") and world.connected):
            raise UnreachableError("no answer from the target")
        return answer

    def receive(self) -> None:
        self._ask(self.incoming.receive)

    def start(self) -> None:
        self._ask(self.incoming.start)

    def hold(self) -> None:
        self._ask(self.incoming.hold)

    def resume(self) -> Answer:
        for _ in range(PATIENCE):
            try:
                answer = self._ask(self.incoming.resume, reconnect=True)
                assert answer is not None
                return answer
            except MigrationError:
                self.world.alone()
        raise UndecidedError("the target does not answer")

    def drop(self) -> None:
        self._ask(self.incoming.drop, reconnect=True)


class NearSource:
    """The guest's node, as the protocol sees it."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.looks = 0
        self.qemu = world.qemu
        self.qemu.step = self._do
        self.may_have_moved = world.records.get(SOURCE) == "moving"

    def _do(self, what: str) -> None:
        self.world.moment(f"source: {what}")
        if not self.world.connected:
            self.world.alone()
        if self.world.aborted and not self.world.shielded:
            self.world.aborted = False
            raise MigrationError("received interrupt")

    def _write(self) -> None:
        if not self.world.quorate(SOURCE):
            raise MigrationError("no quorum")

    def lock(self) -> None:
        self._do("record and lock")
        self.world.records[SOURCE] = "begun"
        self._write()
        self.world.locked = True
        self._do("locked")

    def copy_disks(self) -> None:
        self._do("copy disks")
        if not self.world.running:
            if not self.world.connected:
                raise UnreachableError("broken pipe")
            if self.world.full:
                raise MigrationError("no space left on device")
            self.world.disks[TARGET].add("new disk")
        self._do("copied disks")

    def mirror_disks(self) -> None:
        self._do("mirror disks")
        transfer.mirror(
            self.qemu, ["scsi0"], "/nbd", speed=0, say=self.world.log.append, clock=self.qemu.clock
        )
        self._do("mirrored disks")

    def transfer_memory(self) -> None:
        self.world.records[SOURCE] = "moving"
        self._do("transfer memory")
        with failing():
            transfer.send_memory(
                self.qemu,
                "unix:/memory",
                Limits(),
                target=[],
                tls=None,
                mirrored=["scsi0"],
                check=lambda: None,
                say=self.world.log.append,
                clock=self.qemu.clock,
            )
        self._do("transferred memory")

    def shield(self) -> None:
        self.world.shielded = True

    def move_file(self) -> None:
        self.world.records[SOURCE] = "moving"
        self.may_have_moved = True
        self._do("move the file")
        unclear = self.world.move
        if not self.world.quorate(SOURCE):
            self.world.records[SOURCE] = "begun"
            self.may_have_moved = False
            raise MigrationError("no quorum")
        if unclear == "move lost":  # acknowledged by a node that is being cut off
            self.world.until["quorum source"] = self.world.until["link"] = self.world.now + self.world.lasts
            self.world.connected = False
            self.world.later_move = self.world.lasts % 2 == 0
            return
        if unclear != "move unclear" or self.world.lasts % 2:
            self.world.file, self.world.text = TARGET, "new disk"
        if unclear == "move unclear":
            raise MigrationError("Device or resource busy")
        self._do("moved the file")

    def has_not_moved(self) -> bool:
        return not self.may_have_moved

    def place(self) -> Place:
        while self.looks < PATIENCE:
            self.looks += 1
            self._do("look for the file")
            if self.world.quorate(SOURCE):
                return Place(self.world.file)
        raise UndecidedError("no quorum")

    def cancel(self) -> None:
        self._do("cancel")
        if self.world.struck % 2:
            raise MigrationError("the monitor does not answer")
        if SOURCE in self.world.processes:
            with failing():
                transfer.cancel(self.qemu)

    def proceed(self) -> None:
        self._do("proceed")
        with failing():
            if SOURCE in self.world.processes:
                transfer.wait_until_cancelled(self.qemu, self.qemu.clock)
        if SOURCE in self.world.processes:
            self.qemu.migration, self.qemu.paused = None, False
            self.world.cont(SOURCE)

    def unlock(self) -> None:
        self._do("unlock")
        for _ in range(PATIENCE):
            if self.world.quorate(SOURCE):
                self.world.locked, self.world.text = False, "old disk"
                return
            self._do("wait for quorum to unlock")
        raise UndecidedError("no quorum")

    def leave(self, place: Place) -> None:
        self._do("leave")
        self.world.processes.pop(SOURCE, None)
        self.world.free(SOURCE, "old disk")

    def forget(self) -> None:
        self._do("forget")
        self.world.records.pop(SOURCE, None)


def run(world: World) -> str:
    """A migration with all that strikes it, and what both nodes do afterwards; where and how the guest is."""
    try:
        migrate(
            NearSource(world),
            FarTarget(world),
            running=world.running,
            begin=world.begin,
        )
    except (MigrationError, KilledError) as end:
        world.log.append(f"    ended: {end!r}")
    world.aborted = False
    for _ in range(200):
        if not world.records and not world.until:
            break
        try:
            world.moment("recovery")
            world.alone()
            if SOURCE in world.records and world.is_whole("power source"):
                settle(NearSource(world), FarTarget(world))
        except (MigrationError, KilledError) as end:
            world.log.append(f"    ended: {end!r}")
    return _judge(world)


def _judge(world: World) -> str:
    if world.records:
        raise WrongError(f"records are left: {world.records}")
    if world.locked:
        raise WrongError("the guest stays locked")
    other = TARGET if world.file == SOURCE else SOURCE
    if other in world.processes or world.disks[other]:
        raise WrongError(f"{other} keeps {world.processes.get(other)} {world.disks[other]}")
    if world.disks[world.file] != {world.text}:
        raise WrongError(f"{world.file} has {world.disks[world.file]}, the file names {world.text}")
    if not world.running:
        return f"stopped on {world.file}"
    process = world.processes.get(world.file)
    if process is None and (world.lost or (world.struck > 1 and world.file in world.killed)):
        return f"off on {world.file}"
    if process is None or not process.running:
        raise WrongError(f"the guest does not run on {world.file}: {process}")
    return f"runs on {world.file}"


def random_world(seed: int) -> World:
    """One to four faults, anywhere in the course of a migration."""
    dice = random.Random(seed)
    faults = {dice.randrange(1, 75): dice.choice(FAULTS + STORAGE_FAULTS) for _ in range(dice.randint(1, 4))}
    return World(faults=faults, running=dice.random() < 0.85, lasts=dice.randrange(2, 90))


def phases() -> list[Phase]:
    """Of an undisturbed migration: the phase of each moment."""
    world = World()
    run(world)
    return world.phases
