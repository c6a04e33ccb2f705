"""The master's side of ``crm_commands``: check each line, apply it, and record its outcome."""

from __future__ import annotations

import re
from typing import Final, Literal

from quorate.base.dataclass import dataclass
from quorate.config.availability.ha_commands import cancelled_kinds, cancelled_positions
from quorate.config.availability.ha_state import MOVING, CommandOutcome, Disarm, Service
from quorate.ha.engine.disarm import arm
from quorate.ha.engine.effects import EffectError, RemoveCommands, Report, Steps
from quorate.ha.engine.master_state import MasterState

OUTCOME_LIFETIME: Final = 600
"""Seconds for which a caller can read what became of its command."""
MAX_COMMANDS: Final = 500
"""Per round, and of the outcomes kept. With `MAX_LINE`, it bounds their share of ``manager_status``."""
MAX_LINE: Final = 150
"""Characters; a valid command has fewer than 100."""

_TIMEOUT: Final = re.compile(r"[0-9]{1,9}")


@dataclass(frozen=True, slots=True)
class _Verdict:
    outcome: Literal["accepted", "refused", "ignored"]
    reason: str | None = None
    code: str | None = None
    """The reason as the simulator prints it."""


_ACCEPTED: Final = _Verdict("accepted")
_CANCELLED: Final = _Verdict("refused", "a later request has cancelled it")


def apply_commands(master: MasterState) -> Steps[None]:
    """Apply the queued commands. With D15 they stay in the file until `remove_applied`."""
    status, policy, lines = master.status, master.policy, master.view.commands
    first, cancelled = 0, cancelled_positions(lines)
    if policy.durable_commands:
        if [line[:MAX_LINE] for line in lines[: len(status.applied)]] != status.applied:
            status.applied = []
        first = len(status.applied)
        lines = lines[first:MAX_COMMANDS]
        status.applied += [line[:MAX_LINE] for line in lines]
    elif lines or not policy.lockless_queue:
        try:
            yield from RemoveCommands(lines)
        except EffectError:
            if not policy.lockless_queue:
                raise
            master.hurry()
            return
    for index, line in enumerate(lines, first):
        if words := line.split():
            if index in cancelled:
                verdict = _CANCELLED
                yield from _report(words, verdict)
            else:
                verdict = yield from _apply(master, words)
            if policy.durable_commands:
                serial = status.commands[-1].serial + 1 if status.commands else 1
                status.commands.append(
                    CommandOutcome(
                        serial=serial,
                        line=line[:MAX_LINE],
                        time=master.view.wall_time,
                        outcome=verdict.outcome,
                        reason=verdict.reason,
                    )
                )
    if master.regular:  # the last one stays, because the next serial follows from it
        oldest = master.view.wall_time - OUTCOME_LIFETIME
        status.commands[:-1] = [outcome for outcome in status.commands[:-1] if outcome.time >= oldest]
    del status.commands[:-MAX_COMMANDS]


def remove_applied(master: MasterState) -> Steps[bool]:
    """Remove the commands whose effect ``manager_status`` now records. Returns True if there were any."""
    if not (count := len(master.status.applied)):
        return False
    try:
        yield from RemoveCommands(master.view.commands[:count])
    except EffectError:
        master.hurry()
        return False
    master.status.applied = []
    return True


def queue_move(master: MasterState, kind: str, sid: str, target: str) -> Steps[_Verdict]:
    """Queue a move of a service and its partners, unless a check refuses it."""
    words = [kind, sid, target]
    verdict = _check_move(master, sid, target)
    partners = master.chooser.constraints.partners(sid)
    if master.policy.durable_commands and verdict.outcome != "refused":
        verdict = yield from _replace_commands(master, (sid, *partners), target, verdict)
    yield from _report(words, verdict)
    if verdict.outcome != "accepted":
        return verdict
    master.services[sid].cmd = (kind, target)
    for partner in partners:
        service = master.services.get(partner)
        if (
            service is not None
            and target not in (service.node, service.target)
            and not master.is_set_aside(partner)
        ):
            service.cmd = (kind, target)
            yield from Report(
                f"crm command '{' '.join(words)}' - {kind} its partner '{partner}' too",
                ("command", [kind, partner, target], "joined", sid),
            )
    return verdict


def _replace_commands(
    master: MasterState, sids: tuple[str, ...], target: str, verdict: _Verdict
) -> Steps[_Verdict]:
    """Make room for a move, as a service holds one command: record a stop, and drop a move elsewhere."""
    commands = {sid: cmd for sid in sids if sid in master.services and (cmd := master.services[sid].cmd)}
    for sid, (kind, _) in commands.items():
        if kind == "stop" and verdict is _ACCEPTED and master.requested(sid) == "started":
            try:
                yield from master.request_stopped(sid)
            except EffectError as err:
                return _Verdict("refused", f"service '{sid}' is to be stopped first: {err}")
    for sid, (kind, node) in commands.items():
        if kind != "stop" and node != target:
            master.services[sid].cmd = None
    return verdict


def _apply(master: MasterState, words: list[str]) -> Steps[_Verdict]:
    disarm = master.status.disarm
    match words if sum(map(len, words)) <= MAX_LINE else []:
        case ["migrate" | "relocate" as kind, sid, target]:
            return (yield from queue_move(master, kind, sid, target))
        case ["stop", sid, timeout] if _TIMEOUT.fullmatch(timeout):
            verdict = _check_service(master, sid)
            if verdict is _ACCEPTED:
                master.services[sid].cmd = ("stop", timeout)
        case ["cancel", sid, _] if kinds := cancelled_kinds(" ".join(words)):
            service, verdict = master.services.get(sid), _ACCEPTED
            if service is not None and service.cmd is not None and service.cmd[0] in kinds:
                service.cmd = None
        case ["enable-node-maintenance" | "disable-node-maintenance" as kind, node]:
            verdict = _set_maintenance(master, node, kind == "enable-node-maintenance")
            if verdict.outcome != "refused":
                yield from Report(f"got crm command: {kind} {node}")
                return verdict
        case ["disarm-ha", "freeze" | "ignore" as mode]:
            if disarm is None:
                master.status.disarm = Disarm(
                    mode="freeze" if mode == "freeze" else "ignore", state="disarming"
                )
                verdict = _ACCEPTED
            else:
                words, verdict = words[:1], _Verdict("ignored", "HA is already disarmed", "already-disarmed")
        case ["arm-ha"]:
            verdict = _ACCEPTED if disarm else _Verdict("ignored", "HA is not disarmed", "not-disarmed")
            yield from _report(words, verdict)
            if disarm is not None:
                yield from arm(master, disarm)
            return verdict
        case _:
            verdict = _Verdict("refused", "unknown command or wrong arguments")
    yield from _report(words, verdict)
    return verdict


def _check_service(master: MasterState, sid: str) -> _Verdict:
    if sid not in master.services:
        return _Verdict("refused", f"no such service '{sid}'")
    if master.is_set_aside(sid):
        return _Verdict("refused", f"service '{sid}' is set aside: {master.config.set_aside[sid]}")
    if master.policy.check_orders and master.status.disarm is not None:
        return _Verdict("refused", "HA is disarmed; run 'ha-manager crm-command arm-ha' first")
    return _ACCEPTED


def _check_move(master: MasterState, sid: str, target: str) -> _Verdict:
    if (verdict := _check_service(master, sid)) is not _ACCEPTED:
        return verdict
    service, constraints, policy = master.services[sid], master.chooser.constraints, master.policy
    if master.status.node_status.get(target) != "online":
        return _Verdict("refused", f"node '{target}' is not online", "node-not-online")
    if policy.check_orders and service.state in MOVING:
        outcome: Literal["ignored", "refused"] = "ignored" if service.target == target else "refused"
        return _Verdict(outcome, f"service '{sid}' is already moving to node '{service.target}'")
    if service.node == target:
        return _Verdict("ignored", f"service '{sid}' is already on node '{target}'")
    moving = (sid, *constraints.partners(sid)) if policy.count_incoming_moves else (sid,)
    for opponent in sorted({other for each in moving for other in constraints.opponents(each)}):
        if opponent in master.services and _occupies(master, master.services[opponent], target):
            reason = (
                f"resource '{opponent}' on target node '{target}' in negative affinity with resource '{sid}'"
            )
            return _Verdict("refused", reason, f"conflict:{opponent}")
    if policy.check_orders and (problem := _find_move_problem(master, sid, target)) is not None:
        return _Verdict("refused", problem)
    return _ACCEPTED


def _find_move_problem(master: MasterState, sid: str, target: str) -> str | None:
    service, constraints = master.services[sid], master.chooser.constraints
    if service.state in ("error", "fence", "recovery", "freeze"):
        return f"service '{sid}' cannot be moved in state '{service.state}'"
    if not master.nodes.is_member(service.node):
        return f"its node '{service.node}' is offline"
    if (blocker := master.nodes.why_no_jobs(service.node)) is not None:
        return f"its node '{service.node}' runs no HA jobs: {blocker}"
    if target in master.nodes.unavailable:
        return f"node '{target}' takes no guests: {master.nodes.unavailable[target]}"
    if not constraints.permits(sid, target):
        return f"strict rule '{constraints.node_rules[sid].name}' does not allow node '{target}'"
    return None


def _occupies(master: MasterState, opponent: Service, node: str) -> bool:
    """Return whether an opponent is on a node and not leaving it, or with D30 is on its way there."""
    if master.policy.count_incoming_moves and node in (opponent.target, opponent.cmd and opponent.cmd[1]):
        return True
    return opponent.node == node and opponent.target in (None, node)


def _set_maintenance(master: MasterState, node: str, enable: bool) -> _Verdict:
    status = master.status
    requested, state = status.wants_maintenance(node), status.node_status.get(node)
    if not enable:
        status.node_request.get(node, {}).pop("maintenance", None)
        return (
            _ACCEPTED if requested else _Verdict("ignored", f"no maintenance is requested for node '{node}'")
        )
    if state == "maintenance" and (requested or not master.policy.check_orders):
        return _Verdict("ignored", f"node '{node}' is already in maintenance")
    if status.disarm is not None:
        return _Verdict("refused", "HA is disarmed; run 'ha-manager crm-command arm-ha' first")
    if state not in ("online", "maintenance"):
        return _Verdict("refused", f"node '{node}' is not online", "node-not-online")
    status.node_request.setdefault(node, {})["maintenance"] = 1
    return _ACCEPTED


def _report(words: list[str], verdict: _Verdict) -> Steps[None]:
    line = " ".join(words)[:MAX_LINE]
    message = f"crm command {line!r} {verdict.outcome}: {verdict.reason}" if verdict.reason else None
    yield from Report(
        message or f"got crm command: {line}", ("command", words, verdict.outcome, verdict.code)
    )
