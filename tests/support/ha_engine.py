"""A simulated cluster with the real timers, for tests of the HA engine's production behaviour."""

from dataclasses import replace

from quorate.config.availability.ha_model import Problem
from quorate.config.availability.ha_state import (
    dump_agent_status,
    dump_manager_status,
    parse_agent_status,
    parse_manager_status,
)
from quorate.ha.engine import effects
from quorate.ha.engine.policy import PRODUCTION
from quorate.ha.simulator.cluster import Cluster
from quorate.ha.simulator.scenario import parse_scenario
from quorate.ha.simulator.script import execute
from quorate.ha.simulator.timed_clock import TimedClock


class Harness(Cluster):
    """Starts ``node1``… with the given services. ``node1`` becomes master.

    ``intercept(node, daemon, effect)`` sees every effect first; it may raise, or return a replacement result.
    """

    def __init__(self, services, *, nodes=3, policy=PRODUCTION, boot=True, **inputs):
        power = "on" if boot else "off"
        inputs["nodes"] = {f"node{n}": {"power": power, "network": power} for n in range(1, nodes + 1)}
        inputs["services"] = {
            sid: {"state": "started", **(entry if isinstance(entry, dict) else {"node": entry})}
            for sid, entry in services.items()
        }
        super().__init__(parse_scenario(inputs, percent=True), policy)
        self.clock = TimedClock(self)
        self.effects = []
        self.intercept = lambda node, daemon, effect: None
        self.slow = lambda job: False
        self.held_jobs = []
        if boot:
            self.advance(30)

    def perform(self, node, daemon, effect):
        self.effects.append((self.now, node.name, daemon, effect))
        if (result := self.intercept(node.name, daemon, effect)) is not None:
            return result
        match effect:
            case effects.StartJob(job) if self.slow(job):
                self.held_jobs.append((node, job))
                return None
            case effects.WriteManagerStatus(status):
                effect = effects.WriteManagerStatus(parse_manager_status(dump_manager_status(status)))
            case effects.WriteAgentStatus(status):
                effect = effects.WriteAgentStatus(parse_agent_status(dump_agent_status(status)))
        result = super().perform(node, daemon, effect)
        sids = [sid for sid, _ in self.guests.running]
        assert len(sids) == len(set(sids)), f"a guest runs twice: {sorted(self.guests.running)}"
        return result

    def advance(self, seconds):
        self.clock.advance(seconds)

    def do(self, *commands, then=2):
        """Carry out scenario commands, and let time pass."""
        for command in commands:
            execute(self, command.split())
        self.advance(then)

    def queue(self, *lines, then=2):
        """Append lines to ``crm_commands``. Returns the outcome of the last command."""
        self.commands += lines
        self.writes += 1
        self.advance(then)
        return self.manager.commands[-1]

    def finish_jobs(self):
        held, self.held_jobs = self.held_jobs, []
        for node, job in held:
            Cluster.perform(self, node, "lrm", effects.StartJob(job))
        self.advance(2)

    def set_aside(self, *sids):
        problem = Problem(file="resources.cfg", line=3, cause="unknown key 'stat'")
        self.config = replace(self.config, set_aside=dict.fromkeys(sids, problem))
        self.writes += 1

    def service(self, sid):
        return self.manager.service_status[sid]

    def runs_on(self, sid):
        return next((node for each, node in self.guests.running if each == sid), None)

    def times(self, *decision):
        """Return the times of the decisions that begin with these fields."""
        return [event.time for event in self.events if event.decision[: len(decision)] == decision]

    def resets(self):
        return [event.node for event in self.events if event.decision == ("power", "off", "watchdog")]

    def requested(self, kind, node=None, daemon=None):
        """Return the times and effects of one type."""
        return [
            (time, effect)
            for time, by_node, by_daemon, effect in self.effects
            if isinstance(effect, kind) and node in (None, by_node) and daemon in (None, by_daemon)
        ]


def failing(kinds, *, on=None):
    """Return an ``intercept`` that makes effects of these types fail, on one node or on all."""

    def intercept(node, daemon, effect):
        if isinstance(effect, kinds) and on in (None, node):
            raise effects.EffectError("injected failure")

    return intercept
