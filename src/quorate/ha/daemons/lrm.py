"""The local resource manager, ``pve-ha-lrm``. It carries out the master's orders for this node's guests."""

from __future__ import annotations

import logging
import os
from importlib import import_module
from typing import Final

from quorate.base.process.commands import CommandError
from quorate.base.settings import Settings
from quorate.cluster.inputs import Inputs
from quorate.config.availability.ha import MANAGER_FILE
from quorate.config.availability.ha_state import dump_agent_status
from quorate.guests.core.errors import GuestError
from quorate.guests.workflows.registry import import_types
from quorate.ha.daemons.executor import Executor, Handlers
from quorate.ha.daemons.jobs import possibly_running
from quorate.ha.daemons.loop import run_loop
from quorate.ha.daemons.pausing import Pausing
from quorate.ha.daemons.workers import Workers
from quorate.ha.engine import effects
from quorate.ha.engine.effects import RoundResult, StopCause, drive
from quorate.ha.engine.local.lrm import Lrm
from quorate.ha.engine.policy import PRODUCTION
from quorate.ha.guest_facts import GuestFacts
from quorate.ha.view_reader import CONFIG_FILES, agent_file
from quorate.ha.watchdog.client import WatchdogClient
from quorate.node.host import Host
from quorate.storage.names import StorageError

_log = logging.getLogger(__name__)

SYSTEMCTL_SECONDS: Final = 10.0
"""The watchdog is not fed meanwhile."""
RETRY_SECONDS: Final = 5.0
_START_MODULES: Final = (
    "quorate.configdb.revisions.database",
    "quorate.configdb.revisions.destructions",
    "quorate.storage.backends.files.reserve",
)
"""A start imports these when it needs them, which each job's process would do again."""


def serve(settings: Settings) -> None:
    """Run until SIGTERM, and then until the shutdown policy is carried out."""
    import_types()  # or the first job, often a recovery, would read 300 modules under the armed watchdog
    for module in _START_MODULES:
        import_module(module)
    daemon = LrmDaemon(Host(settings=settings))
    with daemon.inputs.listening():
        run_loop(daemon, daemon.inputs)


def stop_cause(jobs: str) -> StopCause:
    """Tell from the output of ``systemctl list-jobs`` why the service is being stopped."""
    units = {columns[1] for line in jobs.splitlines() if len(columns := line.split()) > 1}
    if units & {"reboot.target", "kexec.target", "soft-reboot.target"}:
        return "reboot"
    return "poweroff" if "shutdown.target" in units else "restart"


class LrmDaemon:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._cfs = host.cfs
        self.inputs = Inputs(host.cfs)
        self._engine = Lrm(host.node, PRODUCTION, os.cpu_count() or 1)
        self._workers = Workers(host)
        watchdog = WatchdogClient(host.settings, "pve-ha-lrm")
        handlers = {**self._handlers(), **Pausing(host, watchdog).handlers()}
        self._executor = Executor(host, watchdog, handlers, (GuestError, StorageError))
        self._targets: list[str] = []
        self._recheck_at: float | None = None

    def round(self, now: float) -> RoundResult:
        if self._recheck_at is not None and now >= self._recheck_at:
            self.request_stop()
        try:
            result = drive(self._engine.round(now), self._executor.perform)
        except Exception:  # noqa: BLE001 - exiting with an armed watchdog would reset the node
            _log.exception("the round failed; trying again")
            return RoundResult(wait=RETRY_SECONDS)
        self._targets = self._move_targets()
        return result

    def request_stop(self) -> None:
        argv = ["systemctl", "list-jobs", "--no-legend", "--full", "--plain"]
        try:
            jobs = self._host.run(argv, timeout=SYSTEMCTL_SECONDS).stdout
        except CommandError as err:
            _log.warning("unable to tell whether the node is shutting down, assuming it is not: %s", err)
            jobs = ""
        cause = stop_cause(jobs)
        self._engine.request_stop(cause)
        # A restart waits for the master, and systemd sends no second SIGTERM for a reboot meanwhile
        self._recheck_at = self._host.clock.monotonic() + RETRY_SECONDS if cause == "restart" else None

    def poll(self, now: float) -> object:
        paths = [MANAGER_FILE, *CONFIG_FILES.values(), *map(agent_file, self._targets)]
        return self.inputs.versions(paths), self._workers.poll()

    def _move_targets(self) -> list[str]:
        """Return the nodes whose LRM has to accept a guest from here."""
        view = self._executor.view
        services = view.manager.service_status.values() if view and view.manager else ()
        return sorted(
            {service.target for service in services if service.target and service.node == self._host.node}
        )

    def _handlers(self) -> Handlers:
        facts = GuestFacts(self._host)
        return {
            effects.ReadStartupOrder: lambda _: facts.startup_order(all_nodes=True),
            effects.WriteAgentStatus: self._write_status,
            effects.StartJob: lambda effect: self._workers.start(effect.job),
            effects.ReadRunning: lambda effect: possibly_running(self._host, effect.sids),
            effects.CollectJobs: lambda _: self._workers.collect(),
        }

    def _write_status(self, effect: effects.WriteAgentStatus) -> None:
        self._cfs.write(agent_file(self._host.node), dump_agent_status(effect.status))
