"""Runs hot-plug steps so that the config, its pending section and QEMU agree. No I/O of its own.

The current config describes QEMU, and the pending section what is still wanted. A change is written as
pending first, then journaled, then made in QEMU, and only then moved to the current config.
`Engine.reconcile` completes what was interrupted at any of these points, and records late removals.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import field, replace
from typing import Final, Protocol

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError, raising
from quorate.config.guest import GuestFile
from quorate.guests.qemu.config.changes import apply_partly, apply_pending, coming
from quorate.guests.qemu.hotplug.parts import (
    NO_BOOT,
    PLUGGABLE,
    Hardware,
    Kind,
    Name,
    Part,
    backends,
    devices,
    is_named_in,
    roots,
)
from quorate.guests.qemu.hotplug.plan import (
    SETTINGS,
    Action,
    Conf,
    DeferredError,
    Step,
    feature_of,
    features,
    is_live_key,
    next_step,
)

RUNNING: Final = "running"
PLUG_STATES: Final = (RUNNING, "paused", "prelaunch", "postmigrate")
"""In ``io-error`` a disk holds unwritten requests, and in ``suspended`` the guest misses events."""


class StepError(QuorateError):
    """An operation failed and had no effect. Any other exception leaves its outcome unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Journal:
    """``key``: the option being changed to ``wanted``. ``requested``: devices that the guest was asked to
    release. Such a request cannot be withdrawn, and the guest may grant it at any time."""

    key: str | None = None
    wanted: str | None = None
    requested: frozenset[str] = frozenset()


class LiveVm(Protocol):
    """A running VM, held by its lock. Methods that change it raise StepError for a clean failure."""

    def describe(self, conf: Conf) -> Hardware:
        """As `Describe`."""

    def run_state(self) -> str: ...

    def present(self) -> frozenset[Name]:
        """List the parts that QEMU has."""

    def check(self, key: str, value: str) -> None:
        """Refuse a value whose volume, bridge or host device is missing."""

    def add(self, part: Part, conf: Conf) -> None:
        """Add a part of ``conf``, with what it needs on the node. After a failure, `remove` a backend."""

    def set_up(self, device: Part, conf: Conf) -> None:
        """Apply the settings of a new device that are not among its properties."""

    def request_removal(self, device: Part) -> None: ...

    def wait_for_removal(self, parts: Collection[Part]) -> bool:
        """Wait a limited time for these devices to go; return whether they have."""

    def remove(self, backend: Part) -> None:
        """Remove a backend that no device uses, if it exists."""

    def update(self, step: Step) -> None:
        """Apply an `Action.UPDATE`. Repeating it is harmless."""

    def set_boot_index(self, device: str, index: int) -> None: ...

    def release(self, step: Step) -> None:
        """Deactivate a volume that only the old config of the step uses, after checking that it is closed."""

    def save_journal(self, journal: Journal) -> None: ...

    def save_config(self, file: GuestFile, doomed: list[str]) -> None:
        """Write the config, then delete the volumes ``doomed``."""


@dataclass(slots=True)
class Outcome:
    """Why options are still pending, by key: an attempt ``failed``, or they are ``deferred`` by design.

    ``unused``: sub-keys of the applied options that have no effect.
    """

    failed: dict[str, str] = field(default_factory=dict)
    deferred: dict[str, str] = field(default_factory=dict)
    unused: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Disagreement:
    """IDs of the devices that only the config has (``missing``), and that only QEMU has (``extra``)."""

    missing: tuple[str, ...]
    extra: tuple[str, ...]

    def to_text(self) -> str:
        """Empty if the two agree."""
        sides = (("the config", self.missing), ("QEMU", self.extra))
        return "; ".join(f"only {side} has {', '.join(names)}" for side, names in sides if names)


def compare(hardware: Hardware, conf: Conf, present: Collection[Name]) -> Disagreement:
    """Compare the hot-pluggable devices of a config with those in QEMU."""
    wanted = [part.id for part in devices(hardware.parts) if PLUGGABLE.fullmatch(part.id)]
    actual = sorted(name for kind, name in present if kind is Kind.DEVICE and PLUGGABLE.fullmatch(name))
    return Disagreement(
        tuple(name for name in wanted if name not in actual),
        tuple(name for name in actual if name not in wanted and not is_named_in(conf.get("args", ""), name)),
    )


def pending_keys(file: GuestFile) -> list[str]:
    """List the pending options that may apply at once, in the order of applying.

    ``hotplug`` governs the others; removals free volumes and addresses; the balloon follows the memory.
    """
    current, future = file.current.values, coming(file)
    keys = [key for key in {*current, *future} if is_live_key(key) and current.get(key) != future.get(key)]
    return sorted(keys, key=lambda key: _order(key, is_removal=key not in future))


def may_be_outdated(file: GuestFile, journal: Journal) -> bool:
    """Return whether QEMU may have changed since the config was written.

    The journal does not migrate, but a request to the guest does: so any pending unplug counts too.
    """
    conf = file.current.values
    enabled = [key for key in pending_keys(file) if feature_of(key) in features(conf)]
    return journal != Journal() or any(key in conf or key in SETTINGS for key in enabled)


def _order(key: str, *, is_removal: bool) -> tuple[bool, bool, bool, str, int]:
    stem = key.rstrip("0123456789")
    number = int(key.removeprefix(stem) or 0)
    return key != "hotplug", key == "balloon", not is_removal, stem, -number if is_removal else number


class Engine:
    """Changes ``file`` and saves it after every step. After an exception, read the config again."""

    def __init__(self, vm: LiveVm, vmid: int, file: GuestFile, journal: Journal) -> None:
        self._vm, self._vmid, self._file, self._journal = vm, vmid, file, journal
        self.outcome = Outcome()

    def apply(self, keys: Collection[str]) -> None:
        """Apply the pending changes of these options as far as possible; `outcome` has the rest."""
        for key in pending_keys(self._file):
            if key in keys:
                self._apply(key)

    def reconcile(self) -> None:
        """Complete an interrupted change, record late removals, and plug devices that QEMU has lost."""
        key = self._journal.key
        if key in pending_keys(self._file) and self._journal.wanted == coming(self._file).get(key):
            self._apply(key, resumed=True)
        # A device that goes after this point may be a late removal, which the next run records
        lost = self.disagreement().missing
        for key in pending_keys(self._file):
            if self._record_removals(key):
                self._apply(key, may_unplug=False)  # the second half of a replacement
        present = self._vm.present()
        requested = frozenset(name for name in self._journal.requested if (Kind.DEVICE, name) in present)
        self._restore_missing(lost)
        self._save(Journal(requested=requested))

    def disagreement(self) -> Disagreement:
        """Compare the current config with QEMU."""
        try:
            return compare(self._vm.describe(self._conf), self._conf, self._vm.present())
        except ValueError:
            return Disagreement((), ())  # a start from this config reports what is wrong with it

    def _restore_missing(self, lost: Collection[str]) -> None:
        """The guest may eject a device on its own, or grant a request whose change was reverted."""
        conf, difference = self._conf, self.disagreement()
        missing = set(difference.missing).intersection(lost)
        if difference.extra or not missing or self._vm.run_state() not in PLUG_STATES:
            return
        hardware, present = self._vm.describe(conf), self._vm.present()
        for device in devices(hardware.parts):
            if device.id in missing and feature_of(device.id) in features(conf):
                try:
                    self._restore(hardware.with_backends(device), present)
                except StepError as err:
                    self.outcome.failed[device.id] = str(err)

    @property
    def _conf(self) -> Conf:
        return dict(self._file.current.values)

    def _apply(self, key: str, *, resumed: bool = False, may_unplug: bool = True) -> None:
        wanted = coming(self._file).get(key)
        perform = {Action.PLUG: self._plug, Action.UNPLUG: self._unplug, Action.UPDATE: self._update}
        self.outcome.failed.pop(key, None)
        try:
            while self._conf.get(key) != wanted:
                step = self._plan(key, wanted)
                if step.action is Action.UNPLUG and not may_unplug:
                    break
                if not resumed:
                    self._check(step, wanted)
                self._save(replace(self._journal, key=key, wanted=wanted))
                perform[step.action](step)
                self._commit(step)
                self.outcome.unused += [name for name in step.after.unused if key in name.split()]
        except DeferredError as err:
            self.outcome.deferred[key] = str(err)
        except StepError as err:
            self.outcome.failed[key] = str(err)
        self._save(replace(self._journal, key=None, wanted=None))

    def _plan(self, key: str, wanted: str | None, *, force: bool = False) -> Step:
        with raising(StepError, ValueError):
            step = next_step(self._conf, key, wanted, self._vm.describe, force=force)
            self._advance(
                GuestFile(self._file.to_text(), self._vmid), step
            )  # a trial: it must not fail later
        return step

    def _check(self, step: Step, wanted: str | None) -> None:
        if wanted is not None:
            self._vm.check(step.key, wanted)
        if step.action is Action.UPDATE:
            return
        state = self._vm.run_state()
        if state == "shutdown":
            raise DeferredError("the guest has powered off")
        needs_guest = step.action is Action.UNPLUG and any(part.needs_guest for part in roots(step.parts))
        if state not in PLUG_STATES or (needs_guest and state != RUNNING):
            raise StepError(f"the VM is in state '{state}': resume it, then repeat the change")
        if step.action is Action.PLUG:
            present = self._vm.present()
            for device in devices(step.parts):
                if device.name in present:
                    raise StepError(
                        f"QEMU already has a device '{device.id}' that the config lacks: see 'pvecm doctor'"
                    )

    def _plug(self, step: Step) -> None:
        present = self._vm.present()
        missing = [device for device in devices(step.parts) if device.name not in present]
        try:
            for device in missing:
                if device.parent in self._journal.requested and (Kind.DEVICE, device.parent) in present:
                    raise StepError(
                        f"the guest was asked to release its controller '{device.parent}' and still may:"
                        " repeat the change when it has, or reboot the VM"
                    )
            # Backends first: they fail most often, and removing them does not need the guest.
            for backend in backends(part for device in missing for part in step.after.with_backends(device)):
                self._vm.remove(backend)
                self._vm.add(backend, step.new)
            self._renumber(step)
            for device in missing:
                self._vm.add(device, step.new)
                self._save(replace(self._journal, requested=self._journal.requested - {device.id}))
            for device in devices(step.parts):
                self._vm.set_up(device, step.new)
        except StepError as err:
            self._roll_back(step, err)
            raise

    def _roll_back(self, step: Step, cause: StepError) -> None:
        undo = step.inverse()
        try:
            if undo.action is Action.UPDATE:
                self._update_parts(undo)
                return
            try:
                self._remove_devices(undo)
            finally:
                self._clean_up(undo)
        except StepError as err:
            raise StepError(f"{cause}; undoing the attempt failed too: {err}") from cause

    def _unplug(self, step: Step) -> None:
        self._remove_devices(step)
        try:
            self._clean_up(step)
        except StepError as err:
            raise StepError(f"the device is gone, but its backend is not: {err}") from err

    def _remove_devices(self, step: Step) -> None:
        """Removing a controller takes its disk along, so that the guest has both or neither."""
        present = self._vm.present()
        remaining = [device for device in devices(step.parts) if device.name in present]
        for device in roots(remaining):
            earlier = self._journal
            self._save(replace(earlier, requested=earlier.requested | {device.id}))
            try:
                self._vm.request_removal(device)
            except StepError:
                self._save(earlier)
                raise
        if remaining and not self._vm.wait_for_removal(remaining):
            names = ", ".join(f"'{device.id}'" for device in roots(remaining))
            raise StepError(f"the guest has not released {names}; it is removed as soon as the guest does")
        self._save(
            replace(self._journal, requested=self._journal.requested - {part.id for part in remaining})
        )

    def _clean_up(self, step: Step) -> None:
        """Remove the backends of those devices of an unplug step that are gone."""
        present = self._vm.present()
        gone = [device for device in devices(step.parts) if device.name not in present]
        for backend in backends(part for device in gone for part in step.before.with_backends(device)):
            self._vm.remove(backend)
        if devices(step.parts)[-1] in gone:
            self._renumber(step)
            self._vm.release(step)

    def _update(self, step: Step) -> None:
        try:
            self._update_parts(step)
        except StepError as err:
            self._roll_back(step, err)
            raise

    def _update_parts(self, step: Step) -> None:
        self._vm.update(step)
        self._renumber(step)
        self._vm.release(step)

    def _renumber(self, step: Step) -> None:
        """Give the remaining devices their new boot indices. QEMU refuses an index that is in use."""
        before, after = step.before.boot_indices(), step.after.boot_indices()
        own = {part.id for part in step.parts}
        moved = [name for name in sorted({*before, *after} - own) if before.get(name) != after.get(name)]
        present = self._vm.present() if moved else frozenset()
        moved = [name for name in moved if (Kind.DEVICE, name) in present]
        self._set_boot_indices(moved, {})
        self._set_boot_indices([name for name in moved if name in after], after)

    def _set_boot_indices(self, names: Iterable[str], indices: Mapping[str, int]) -> None:
        for name in names:
            self._vm.set_boot_index(name, indices.get(name, NO_BOOT))

    def _record_removals(self, key: str) -> bool:
        """Commit the unplug steps towards a pending value whose devices are gone; return whether any was."""
        wanted, is_changed = coming(self._file).get(key), False
        while self._conf.get(key) != wanted and feature_of(key) is not None:
            try:
                step = self._plan(key, wanted, force=True)
            except (DeferredError, StepError):
                break
            present = self._vm.present()
            if step.action is not Action.UNPLUG or any(part.name in present for part in devices(step.parts)):
                break
            try:
                self._unplug(step)
            except StepError as err:
                self.outcome.failed[key] = str(err)
                break
            self._commit(step)
            is_changed = True
        return is_changed

    def _restore(self, parts: tuple[Part, ...], present: Collection[Name]) -> None:
        """Backends outlive an ejected device and are reused, except drives, which QEMU deletes with it."""
        for part in parts:
            if part.kind is Kind.DRIVE:
                self._vm.remove(part)
            if part.kind is Kind.DRIVE or part.name not in present:
                self._vm.add(part, self._conf)
        self._vm.set_up(parts[-1], self._conf)

    def _commit(self, step: Step) -> None:
        self._vm.save_config(self._file, self._advance(self._file, step))

    def _advance(self, file: GuestFile, step: Step) -> list[str]:
        if step.value == coming(file).get(step.key):
            return apply_pending(file, self._vmid, running=True, done=[step.key])
        return apply_partly(file, self._vmid, step.key, step.value)

    def _save(self, journal: Journal) -> None:
        if journal != self._journal:
            self._vm.save_journal(journal)
            self._journal = journal
