"""Nodes with disks that forget what was not flushed, for the real code of replication by dirty bitmaps.

Sender, receiver, store and tracker are the product's. Every access to a file, a volume or QEMU is a *step*,
before which the guest may write and a fault may strike. A killed process has no effect afterwards, so its
``finally`` blocks do nothing. Volumes have no stamps, like block devices: only the protocol protects them.
"""

from __future__ import annotations

import io
import itertools
import random
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from quorate.guests.qemu.write_tracking.tracker import Tracker
from quorate.guests.replication.bitmaps import sender
from quorate.guests.replication.bitmaps.receiver import Receiver
from quorate.storage.names import StorageError, VolumeMissingError
from quorate.storage.replicas import clusters
from quorate.storage.replicas.record import Record
from quorate.storage.replicas.store import JOURNAL, Store, write_record

CLUSTER = 8
ZEROS = bytes(CLUSTER)
FAULTS = ("kill source", "kill target", "power source", "power target", "failover")
FLUSHES = ("journal", "record", "name after a change", "name of a killed process", "volume")
"""What a control can leave out."""


def shrink(monkeypatch):
    """Make clusters and limits so small that a disk of eight clusters reaches every branch."""
    for module in (clusters, sender):
        monkeypatch.setattr(module, "CLUSTER", CLUSTER)
        monkeypatch.setattr(module, "ZEROS", ZEROS)
    monkeypatch.setattr(clusters, "MAX_RANGES", 3)
    for name in ("COMPARE_BATCH", "LARGE_CHANGE", "MAX_DATA"):
        monkeypatch.setattr(sender, name, 3 * CLUSTER)


class Killed(BaseException):
    pass


class Violation(AssertionError):
    pass


def require(condition, text):
    if not condition:
        raise Violation(text)


@dataclass
class Cached:
    """A file's bytes or a volume's clusters, as processes see them and as they are on stable storage."""

    now: list = field(default_factory=list)
    stable: list = field(default_factory=list)


class Process:
    def __init__(self, node):
        self.node, self.is_alive = node, True
        self.store = Store(Files(self, node.files), Volumes(self))
        self.runtime = Files(self, node.runtime)
        node.processes.append(self)

    def step(self):
        if self.is_alive:
            self.node.world.step()
        if not self.is_alive:
            raise Killed

    def tracker(self):
        return Tracker(self.store, self.runtime, None if self.node.bitmaps is None else Bitmaps(self))


class Files:
    def __init__(self, process, names):
        self._process, self._names, self._has_changed = process, names, False
        self._dropped = process.node.world.dropped

    def describe(self, name):
        return name

    @contextmanager
    def lock(self):
        node = self._process.node
        self._process.step()
        assert node.locked_by is None or not node.locked_by.is_alive
        node.locked_by = self._process
        try:
            yield
        finally:
            if node.locked_by is self._process:
                node.locked_by = None

    def open(self, name):
        file = self._names["now"].get(name)
        return None if file is None else io.BytesIO(b"".join(file.now))

    def create(self, name):
        self._change()
        file = self._names["now"].setdefault(name, Cached())
        file.now = []
        return Output(self._process, file, self._dropped == ("journal" if name == JOURNAL else "record"))

    def rename(self, name, new):
        self._change()
        self._names["now"][new] = self._names["now"].pop(name)

    def remove(self, name):
        self._change()
        self._names["now"].pop(name, None)

    def sync(self):
        self._process.step()
        if self._dropped != ("name after a change" if self._has_changed else "name of a killed process"):
            self._names["stable"] = dict(self._names["now"])
        self._has_changed = False

    def _change(self):
        self._process.step()
        self._has_changed = True


class Output:
    def __init__(self, process, file, never_syncs):
        self._process, self._file, self._never_syncs = process, file, never_syncs

    def write(self, data):
        self._process.step()
        self._file.now.append(data)

    def sync(self):
        self._process.step()
        if not self._never_syncs:
            self._file.stable = list(self._file.now)

    def close(self):
        pass


class Volumes:
    def __init__(self, process):
        self._process, self._volumes = process, process.node.volumes

    def size(self, volid):
        if volid not in self._volumes:
            raise VolumeMissingError(volid)
        return len(self._volumes[volid].now) * CLUSTER

    def stamp(self, volid):
        return ""

    @contextmanager
    def open(self, volid, *, writable):
        yield Image(self._process, self._volumes[volid].now)

    def flush(self, volid):
        self._process.step()
        if self._process.node.world.dropped != "volume":
            self._volumes[volid].stable = list(self._volumes[volid].now)

    def allocate(self, volid, size):
        self._process.step()
        self._volumes[volid] = Cached()
        self._extend(volid, size)

    def grow(self, volid, size):
        self._process.step()
        self._extend(volid, size)

    def free(self, volid):
        self._process.step()
        self._volumes.pop(volid, None)

    def can_snapshot(self, volid):
        return True

    def snapshot(self, volid, name):
        self._process.step()
        self._process.node.snapshots.append((volid, tuple(self._volumes[volid].now)))

    def _extend(self, volid, size):
        for content in (self._volumes[volid].now, self._volumes[volid].stable):
            content += [ZEROS] * (size // CLUSTER - len(content))


class Image:
    """Also the `sender.View` of a copy of the content."""

    def __init__(self, process, content, changes=None):
        self._process, self._content, self._changes = process, content, changes
        self._released = set()
        self.size = len(content) * CLUSTER

    def changes(self):
        return self._changes

    def data(self):
        return ranges_of(number for number, cluster in enumerate(self._content) if cluster != ZEROS)

    def read(self, ranges):
        for offset in clusters.offsets(ranges):
            self._process.step()
            require(offset >= self.size or offset not in self._released, "a released cluster was read")
            yield self._content[offset // CLUSTER] if offset < self.size else ZEROS

    def release(self, ranges):
        self._released.update(clusters.offsets(ranges))

    def write(self, offset, data):
        for at in range(0, min(len(data), self.size - offset), CLUSTER):
            self._process.step()
            self._content[(offset + at) // CLUSTER] = data[at : at + CLUSTER]

    def zero(self, offset, length):
        self.write(offset, bytes(length))


class Bitmaps:
    def __init__(self, process):
        self._process, self._bitmaps = process, process.node.bitmaps

    def states(self, volid):
        return [*self._bitmaps[volid]] if volid in self._bitmaps else None

    def add(self, volid, state):
        self._process.step()
        self._bitmaps[volid][state] = set()

    def remove(self, volid, state):
        self._process.step()
        del self._bitmaps[volid][state]

    def read(self, volid, state):
        self._process.step()
        return ranges_of(self._bitmaps[volid][state])


class Source:
    def __init__(self, process):
        self._process, self._world = process, process.node.world

    def sizes(self):
        with self._process.store.locked():
            return {volid: self._process.store.size(volid) for volid in self._world.disks}

    def states(self, volid):
        with self._process.store.locked():
            return self._process.tracker().states(volid)

    def prune(self, keep):
        with self._process.store.locked():
            for volid in self._world.disks:
                self._process.tracker().prune(volid, lambda state, volid=volid: keep(volid, state))

    @contextmanager
    def cut(self, state):
        process = self._process
        with process.store.locked():
            process.tracker().begin(state, self._world.disks)
        process.step()
        content = self._world.states[state] = process.node.content(self._world.disks)
        with process.store.locked():
            changes = {volid: process.tracker().changes(volid, state.__ne__) for volid in content}
        yield {volid: Image(process, content[volid], changes[volid]) for volid in content}


class Node:
    def __init__(self, world, name):
        self.world, self.name = world, name
        self.files, self.runtime = {"now": {}, "stable": {}}, {"now": {}, "stable": {}}
        self.volumes, self.snapshots, self.processes = {}, [], []
        self.bitmaps = None
        """Of its QEMU, if it has one: sets of cluster numbers by volume and state."""
        self.is_guest_running = False
        self.locked_by = None

    def content(self, volids):
        return {volid: tuple(self.volumes[volid].now) for volid in volids}

    def kill_processes(self):
        for process in self.processes:
            process.is_alive = False
        self.processes.clear()

    def kill_qemu(self):
        self.bitmaps, self.is_guest_running = None, False

    def cut_power(self):
        """Each name, file and cluster that was not flushed survives or not."""
        choose = self.world.random.choice
        self.kill_processes()
        self.kill_qemu()
        self.runtime["now"].clear()
        versions = (self.files["now"], self.files["stable"])
        names = {name: choose(versions).get(name) for name in sorted({*versions[0], *versions[1]})}
        self.files["now"] = {}
        for name, file in names.items():
            if file is not None:
                torn = file.now[: len(file.now) // 2]
                content = file.now if file.now == file.stable else choose((file.now, file.stable, torn))
                self.files["now"][name] = Cached(list(content), list(content))
        self.files["stable"] = dict(self.files["now"])
        for volume in self.volumes.values():
            volume.now = [choose(pair) for pair in zip(volume.now, volume.stable, strict=True)]
            volume.stable = list(volume.now)

    def start(self):
        process = Process(self)
        with process.store.locked():
            write_record(process.runtime, Record())
            claimed = process.store.claim(self.world.disks)
        self.bitmaps = {volid: {} for volid in self.world.disks}
        with process.store.locked():
            process.tracker().attach(claimed)
        self.is_guest_running = True

    def stop(self):
        process = Process(self)

        def quit_qemu():
            process.step()
            self.kill_qemu()
            return True

        self.is_guest_running = False
        with process.store.locked():
            process.tracker().detach(quit_qemu)

    def rewrite(self):
        """Change a stopped guest's disk, as a rollback does."""
        process, volid = Process(self), self.world.random.choice(self.world.disks)
        with process.store.locked():
            process.store.claim([volid])
        for _ in range(3):
            process.step()
            self.write(volid)

    def write(self, volid):
        content, choose = self.volumes[volid].now, self.world.random
        number = choose.randrange(len(content))
        content[number] = ZEROS if choose.random() < 0.3 else next(self.world.counter).to_bytes(CLUSTER)
        for bitmap in (self.bitmaps or {}).get(volid, {}).values():
            bitmap.add(number)


class World:
    """A guest on node "a", and jobs to the other nodes. ``dropped``: one of `FLUSHES`."""

    def __init__(self, seed, dropped=None, nodes="ab"):
        self.random, self.dropped, self.counter = random.Random(seed), dropped, itertools.count(1)
        self.nodes = [Node(self, name) for name in nodes]
        self.owner, self.target = self.nodes[:2]
        self.jobs = {node: f"100-{number}" for number, node in enumerate(self.nodes[1:])}
        self.disks, self.states = [], {}
        self.possible = {}
        """By node: the states of which its replica must be one, the last acknowledged first."""
        self._fault, self._countdown = None, 0
        for _ in range(2):
            self.add_disk()

    def arm(self, fault, step):
        """Let a fault strike before that step from now."""
        self._fault, self._countdown = fault, step

    def disarm(self):
        """Return whether the fault has struck."""
        fault, self._fault = self._fault, None
        return fault is None

    def step(self):
        for node in self.nodes:
            if node.is_guest_running and self.random.random() < 0.15:
                node.write(self.random.choice([*node.bitmaps]))
        if self._fault is None:
            return
        self._countdown -= 1
        if self._countdown >= 0 or (self._fault == "failover" and not self._can_fail_over()):
            return
        fault, self._fault = self._fault, None
        if fault == "failover":  # the old owner is cut off from the cluster, but its run goes on
            self.fail_over()
        else:
            node = self.owner if fault.endswith("source") else self.target
            (node.kill_processes if fault.startswith("kill") else node.cut_power)()

    # Operations

    def add_disk(self):
        volid = f"local:vm-100-disk-{next(self.counter)}"
        self.disks.append(volid)
        self.owner.volumes[volid] = Cached([ZEROS] * 8, [ZEROS] * 8)
        for _ in range(5):
            self.owner.write(volid)
        if self.owner.bitmaps is not None:
            self.owner.bitmaps[volid] = {}

    def grow_disk(self):
        volume = self.owner.volumes[self.random.choice(self.disks)]
        volume.now.append(ZEROS)
        volume.stable.append(ZEROS)

    def replicate(self, *, compare=False):
        """Make a run to `target`; return its result, or None if it failed."""
        source, target = self.owner, self.target
        state = f"{self.jobs[target]}.{next(self.counter)}"
        self.possible.get(target, []).append(state)

        def check_sender():
            if self.owner is not source:
                raise StorageError("the sender does not own the guest")

        receiver = Receiver(Process(target).store, check_sender=check_sender, lost_name="lost", log=len)
        result = None
        with suppress(Killed, StorageError):
            result = sender.replicate(Source(Process(source)), receiver, state, log=len, compare=compare)
            if self.owner is source:
                self.possible[target] = [state]
        with suppress(Killed):
            receiver.abort()
        if self.owner is not source:
            source.cut_power()  # it is fenced
        return result

    def confirm(self):
        """Return whether `target` confirms its replica, as the service asks it without locks."""
        if len(self.possible.get(self.target, ())) != 1:  # the last run has failed
            return False
        source, target, before = Process(self.owner), Process(self.target), self.owner.content(self.disks)
        source.store.load()
        states = source.tracker().unchanged(self.jobs[self.target], self.disks)
        sizes = {volid: source.store.size(volid) for volid in self.disks}
        target.store.load()
        if not (states and target.store.is_replica_of(min(states), sizes)):
            return False
        for volid, content in before.items():
            require(_equal(self.target.volumes[volid].stable, content), f"{volid} was confirmed, but differs")
        return True

    def move(self):
        """Give the guest to `target` and reverse the job."""
        old, new = self.owner, self.target
        self.owner, self.target = new, old
        self.jobs[old] = self.jobs.pop(new)
        self.possible.pop(new, None)

    def fail_over(self):
        self.check_replica(self.target)
        self.move()
        self.owner.start()

    def attempt(self, operation):
        with suppress(Killed):
            operation()
        if self.owner.bitmaps is not None and not self.owner.is_guest_running:
            self.owner.is_guest_running = True  # an administrator resumes what a killed task left paused

    # Invariants

    def check(self):
        """Recover every node, then check its replica and all that its records claim."""
        for node in self.nodes:
            process = Process(node)
            with self._frozen(), process.store.locked() as record:
                for volid in [volid for volid in record.volumes if volid in node.volumes]:
                    for state, changed in process.tracker().changes(volid).items():
                        self._check_claim(node, volid, state, changed)
            self.check_replica(node)

    def check_replica(self, node):
        if node not in self.possible:
            return
        with self._frozen(), Process(node).store.locked() as record:
            usable = [volid for volid, entry in record.volumes.items() if entry.complete]
        candidates = [self.states[state] for state in self.possible[node] if state in self.states]
        require(
            any(
                all(volid in usable and _equal(node.volumes[volid].now, disks[volid]) for volid in disks)
                for disks in candidates
            ),
            f"the replica on {node.name} is neither the last acknowledged state nor a later one",
        )

    def _check_claim(self, node, volid, state, changed):
        if state in self.states:  # else its run ended before the cut, and no other node has it
            pairs = itertools.zip_longest(node.volumes[volid].now, self.states[state][volid], fillvalue=ZEROS)
            different = ranges_of((n for n, (ours, its) in enumerate(pairs) if ours != its), exact=True)
            require(not clusters.difference(different, changed), f"{node.name} misses changes of {volid}")

    def _can_fail_over(self):
        node = self.target
        is_free = node.locked_by is None or not node.locked_by.is_alive
        return is_free and node in self.possible and {*self.disks} <= {*self.states[self.possible[node][0]]}

    @contextmanager
    def _frozen(self):
        """A record or journal that cannot be read is a violation too."""
        running = [node for node in self.nodes if node.is_guest_running]
        for node in running:
            node.is_guest_running = False
        try:
            yield
        except StorageError as err:
            raise Violation(str(err)) from err
        for node in running:
            node.is_guest_running = True


def ranges_of(numbers, *, exact=False):
    ranges = [(number * CLUSTER, (number + 1) * CLUSTER) for number in sorted(numbers)]
    return tuple(ranges) if exact else clusters.covering(ranges)


def _equal(ours, theirs):
    """A replica grows before the commit, and never shrinks."""
    return len(ours) >= len(theirs) and all(
        a == b for a, b in itertools.zip_longest(ours, theirs, fillvalue=ZEROS)
    )
