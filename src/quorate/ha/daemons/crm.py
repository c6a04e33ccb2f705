"""The cluster resource manager, ``pve-ha-crm``. One of a cluster's CRMs is the master."""

from __future__ import annotations

import math
import secrets
import time
from contextlib import closing, suppress
from typing import Final

from quorate.base.settings import Settings
from quorate.cfs.errors import CfsError
from quorate.cluster.inputs import POLL_SECONDS, Inputs
from quorate.config.availability.ha import COMMANDS_FILE, MANAGER_FILE
from quorate.config.availability.ha_state import dump_manager_status
from quorate.config.availability.ha_timers import MANAGER_LOCK
from quorate.guests.core.errors import GuestError
from quorate.guests.workflows.ha_recovery import take_over
from quorate.ha.daemons.executor import Executor, Handlers
from quorate.ha.daemons.fence_notice import fencing_event, replica_event
from quorate.ha.daemons.loop import run_loop
from quorate.ha.engine import effects
from quorate.ha.engine.crm import Crm
from quorate.ha.engine.effects import EffectError, RoundResult, drive
from quorate.ha.engine.policy import PRODUCTION
from quorate.ha.fencing import PowerFencer
from quorate.ha.fencing.power_fencer import IDLE_SECONDS
from quorate.ha.fencing.status import GRACE_KEY
from quorate.ha.guest_facts import GuestFacts
from quorate.ha.store import HaError, HaStore
from quorate.ha.view_reader import CONFIG_FILES, agent_file
from quorate.ha.watchdog.client import WatchdogClient
from quorate.node.host import Host
from quorate.notify import send_detached
from quorate.storage.backends.table import import_drivers

UID_BYTES: Final = 16
"""22 characters, as in the original."""
GATHER_SECONDS: Final = 60.0
"""The longest time for which the losses of one round wait for those of the next, to share a notification."""


def serve(settings: Settings) -> None:
    """Run until SIGTERM."""
    import_drivers()  # or a recovery would read them under the armed watchdog
    with closing(CrmDaemon(Host(settings=settings))) as daemon, daemon.inputs.listening():
        run_loop(daemon, daemon.inputs)


class CrmDaemon:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._cfs = host.cfs
        self.inputs = Inputs(host.cfs)
        self._engine = Crm(host.node, PRODUCTION, lambda: secrets.token_urlsafe(UID_BYTES))
        self._losses: dict[str, list[str]] = {}
        """Of the recoveries from replicas that have not been notified, by fenced node."""
        self._first_loss_at = self._last_loss_at = -math.inf
        self._facts = GuestFacts(host)
        self._round_began = 0.0
        self._published_grace = -math.inf
        self._fencer = PowerFencer(host)
        watchdog = WatchdogClient(host.settings, "pve-ha-crm")
        self._executor = Executor(host, watchdog, self._handlers(), (HaError, GuestError))

    def round(self, now: float) -> RoundResult:
        self._round_began = time.monotonic()
        self._facts.begin_round()
        result = drive(self._engine.round(now), self._executor.perform)
        with suppress(CfsError):  # the next round tries again
            self._publish_grace()
        is_recovering = self._last_loss_at >= self._round_began and result.wait <= 0
        if not is_recovering or time.monotonic() - self._first_loss_at >= GATHER_SECONDS:
            self._notify_losses()
        return result

    def request_stop(self) -> None:
        self._engine.request_stop()

    def poll(self, now: float) -> object:
        view = self._executor.view
        paths = [COMMANDS_FILE, *CONFIG_FILES.values()]
        confirmed_off, pause = None, POLL_SECONDS
        if view is not None:
            confirmed_off = self._fencer.poll(now, view, self._engine.booting(now))
            if all(view.members.values()):  # otherwise the fencer waits for agents and timers
                pause = IDLE_SECONDS if view.config.settings.power_fencing else math.inf
            if view.manager is not None and view.manager.master_node == self._host.node:
                paths += map(agent_file, view.members)
        return self.inputs.versions(paths, pause), confirmed_off

    def close(self) -> None:
        """Give up the watchdog and the manager lock.

        This also runs after a bug. A CRM that has exited cannot write any more, so it needs no reset; and the
        same bug would reset one master after the other.
        """
        with suppress(EffectError):  # too late: the multiplexer has logged why the node is being reset
            self._executor.perform(effects.CloseWatchdog())
        self._executor.perform(effects.ReleaseLock(MANAGER_LOCK))
        self._fencer.close()
        self._notify_losses()

    def _notify_losses(self) -> None:
        while self._losses:
            send_detached(self._host.settings, replica_event(*self._losses.popitem()))

    def _publish_grace(self) -> None:
        """Publish the end of the grace period, which the predicted failover times include."""
        if (until := self._engine.grace_until) != self._published_grace:
            remaining = max(0.0, until - time.monotonic())
            self._cfs.status_set(GRACE_KEY, b"%d" % math.ceil(self._host.clock.now() + remaining))
            self._published_grace = until

    def _handlers(self) -> Handlers:
        host, store, facts = self._host, HaStore(self._host), self._facts
        return {
            effects.ReadLoad: lambda _: facts.load(),
            effects.ReadBlockers: lambda effect: facts.blockers(effect.sid, recovery=effect.recovery),
            effects.ReadStartChecks: lambda effect: facts.start_doubts(effect.sid, effect.recovery),
            effects.ReadStartupOrder: lambda _: facts.startup_order(all_nodes=True),
            effects.ReadRoundTime: lambda _: time.monotonic() - self._round_began,
            effects.WriteManagerStatus: self._write_status,
            effects.RemoveCommands: lambda effect: store.remove_commands(effect.lines),
            effects.RequestStopped: lambda effect: store.record_stop(effect.sid),
            effects.ConvertGroups: lambda _: store.convert_groups(),
            effects.TakeOverGuest: self._take_over,
            effects.NotifyFencing: lambda effect: send_detached(
                host.settings, fencing_event(effect, host.node)
            ),
        }

    def _take_over(self, effect: effects.TakeOverGuest) -> str | None:
        def report(loss: str) -> None:
            self._executor.perform(effects.Report(f"service '{effect.sid}': {loss}"))
            self._last_loss_at = time.monotonic()
            if not self._losses:
                self._first_loss_at = self._last_loss_at
            self._losses.setdefault(effect.source, []).append(f"{effect.sid}: {loss}")

        vmid = int(effect.sid.partition(":")[2])
        removed_lock = take_over(self._host, vmid, effect.source, effect.target, report)
        self._facts.note_takeover(effect.sid, effect.target)
        return removed_lock

    def _write_status(self, effect: effects.WriteManagerStatus) -> None:
        self._cfs.require_quorate()
        self._cfs.make_directory("ha")
        self._cfs.write(MANAGER_FILE, dump_manager_status(effect.status))
