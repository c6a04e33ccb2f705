"""Deliberate bugs in fast failover: one for each term of its inequalities and each order of its steps."""

from __future__ import annotations

import math
from dataclasses import replace

from quorate.ha.engine import effects
from tests.simulation.ha.mutants import Production


class FastMutant(Production):
    """A method with the name of an effect replaces that effect."""

    invariant = 9

    def perform(self, daemon, effect):
        method = getattr(self, type(effect).__name__, None)
        return daemon.perform(effect) if method is None else method(daemon, effect)


class WrongWait(FastMutant):
    drift, devices, margin = 1.02, 2, 5

    def PublishTimers(self, daemon, effect):
        if (timers := effect.timers) and timers.fence_wait:
            reset = timers.timeout + self.devices * daemon.node.watchdog.device_seconds
            timers = replace(timers, fence_wait=math.ceil(self.drift * reset + self.margin))
        return daemon.perform(replace(effect, timers=timers))


class IgnoresDrift(WrongWait):
    drift = 1.0


class CountsDeviceOnce(WrongWait):
    devices = 1


class IgnoresWriteMargin(WrongWait):
    margin = 0


class AssumesDeviceTimeout(FastMutant):
    """The requested timeout counts instead of the one that the device really has."""

    def LimitWatchdog(self, daemon, effect):
        return daemon.perform(effect) and 5


class PublishesBeforeArming(FastMutant):
    """The short wait is published without the multiplexer's confirmation."""

    def LimitWatchdog(self, daemon, effect):
        return daemon.perform(effect) or 5


class ArmsBeforePublishing(FastMutant):
    """The watchdog is lengthened before the short wait is withdrawn."""

    def PublishTimers(self, daemon, effect):
        if daemon in daemon.node.watchdog.limits and not effect.timers.fence_wait:
            daemon.perform(effects.LimitWatchdog(None))
        return daemon.perform(effect)


class ArmsBeforeConfirmation(FastMutant):
    """The watchdog is lengthened after a withdrawal that only this node may have."""

    def PublishTimers(self, daemon, effect):
        yield from daemon.perform(effect)
        if daemon in daemon.node.watchdog.limits and not effect.timers.fence_wait:
            daemon.perform(effects.LimitWatchdog(None))


class IgnoresAcquisition(FastMutant):
    """A wait that an earlier holder has published still counts."""

    def ReadView(self, daemon, effect):
        view = daemon.perform(effect)
        timers = {key[1]: value for key, value in daemon.node.copy.files.items() if key[0] == "timers"}
        return replace(view, fast=view.fast and replace(view.fast, timers=timers))

    def ReadTimers(self, daemon, effect):
        timers, lock = daemon.perform(effect), daemon.node.copy.lock(effect.name)
        return timers and lock and replace(timers, acquisition=lock.acquisition)


class ReadsWaitBeforeChecksum(FastMutant):
    """The wait is taken from the round's view, which is older than the lock's checksum."""

    def ReadTimers(self, daemon, effect):
        if daemon.lease(effect.name).is_mine or daemon.view is None:
            return daemon.perform(effect)
        return daemon.view.fast.timers.get(effect.name)


class BreaksByName(FastMutant):
    """A lock is removed although it has changed since it was read."""

    def BreakLock(self, daemon, effect):
        return daemon.perform(replace(effect, checksum=str(daemon.node.copy.lock(effect.name))))


class TrustsOutdatedCopy(FastMutant):
    """A node that was away uses the wait in its own copy."""

    def ReadLock(self, daemon, effect):
        lock = daemon.perform(effect)
        return lock and replace(lock, is_witnessed=True)


class BreaksEarly(FastMutant):
    """The wait counts from a little before the last renewal."""

    def ReadLock(self, daemon, effect):
        lock = daemon.perform(effect)
        return lock and replace(lock, age=lock.age + 3)


class IgnoresStall(FastMutant):
    """The timeout does not follow Corosync's."""

    invariant = 10

    def ReadView(self, daemon, effect):
        view = daemon.perform(effect)
        return replace(view, fast=replace(view.fast, stall=7.0))


class RenewsSlowly(FastMutant):
    """The interval of renewals stays at 4 s."""

    invariant = 10

    def wait(self, daemon, seconds: float) -> float:
        return 4.0 if daemon in daemon.node.watchdog.limits else seconds


class RestartsWithShortTimers(FastMutant):
    invariant = 8
    pauses_for_restarts = False


FAST_MUTANTS = (
    *(IgnoresDrift, CountsDeviceOnce, IgnoresWriteMargin, AssumesDeviceTimeout, PublishesBeforeArming),
    *(ArmsBeforePublishing, ArmsBeforeConfirmation, IgnoresAcquisition, ReadsWaitBeforeChecksum),
    *(BreaksByName, TrustsOutdatedCopy, BreaksEarly, IgnoresStall, RenewsSlowly, RestartsWithShortTimers),
)
