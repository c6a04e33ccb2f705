"""The steps of a run, and their text form: ``snapshot 100 s1 !kill:0.8``."""

import re
from typing import NamedTuple

INTERRUPTS = ("stop", "kill", "power", "peer", "link")
"""Ctrl-C, SIGKILL for the task, a power cut of the guest's node or its standby's, and a cut of their link."""
_LASTING = ("power", "peer", "link")
EVERYWHERE = "all"
_OUTAGE = re.compile(rf"({EVERYWHERE}|n[1-3])-(\d+)s")
"""As an interrupt, such as ``all-35s``; as a step, ``outage all 35s``."""


class Step(NamedTuple):
    name: str
    args: tuple = ()
    interrupt: str = ""
    delay: float = 0.0
    """Seconds from the start of the command to the interrupt."""

    def __str__(self):
        return " ".join(
            [self.name, *self.args, *[f"!{self.interrupt}:{self.delay:g}"] * bool(self.interrupt)]
        )

    @property
    def guests(self):
        return [word for word in self.args if word.isdecimal()]

    @property
    def outage(self):
        """Where the step takes the network down and for how many seconds, or None."""
        found = _OUTAGE.fullmatch("-".join(self.args) if self.name == "outage" else self.interrupt)
        return found and (found[1], int(found[2]))


class Played(NamedTuple):
    step: Step
    nodes: dict
    """By guest: its node and its job's target, before the step."""
    is_refused: bool = False
    cut: str = ""
    """The node whose power its interrupt has cut."""


def parse_steps(text):
    """Raises ValueError."""
    steps = []
    for number, line in enumerate(text.splitlines(), 1):
        command, _, suffix = line.partition("#")[0].partition("!")
        interrupt, _, delay = suffix.strip().partition(":")
        is_known = interrupt in INTERRUPTS or _OUTAGE.fullmatch(interrupt)
        if suffix and not (is_known and delay.replace(".", "", 1).isdecimal()):
            expected = "|".join([*INTERRUPTS, "all-35s", "n1-35s"])
            raise ValueError(f"line {number}: expected !{expected}:SECONDS, not '!{suffix}'")
        if words := command.split():
            steps.append(Step(words[0], tuple(words[1:]), interrupt, float(delay or 0)))
            if words[0] == "outage" and not steps[-1].outage:
                raise ValueError(f"line {number}: expected 'outage all 35s' or 'outage n1 35s', not '{line}'")
    return steps


def concerning(steps, vmid):
    """Return the steps that can have affected a guest: its own, those of its origins, and the faults."""
    wanted, kept = {vmid}, []
    for step in reversed(steps):
        if not step.guests or wanted & set(step.guests) or step.interrupt in _LASTING or step.outage:
            wanted |= set(step.guests[:1])
            kept.append(step)
        if step.name in ("create", "clone") and step.guests[-1] != vmid and not step.interrupt:
            wanted.discard(step.guests[-1])
    return kept[::-1]


def shortened(played, vmid):
    """Return the steps that most likely caused a guest's violation. ``played``: a list of `Played`.

    It leaves out earlier guests of that ID, refused commands, and faults on nodes that it was not using.
    """
    steps = [each.step for each in played]
    births = [at for at, step in enumerate(steps) if step.name == "create" and step.guests == [vmid]]
    is_clone = any(step.name == "clone" and step.guests[-1] == vmid for step in steps)
    is_restored = any(step.name in ("restore", "live-restore") and step.guests == [vmid] for step in steps)
    first = births[-1] if births and not (is_clone or is_restored) else 0
    dropped = {
        at for at, each in enumerate(played[:-1]) if each.step.guests and (at < first or each.is_refused)
    }
    for at, each in enumerate(played):
        if each.cut and (at < first or not (is_clone or vmid in each.step.guests)):
            steps[at] = Step("power-cut", (each.cut,))
            dropped.discard(at)
        if each.step.outage and at < first:
            dropped.add(at)
        if (ending := _ending(steps[at])) is not None:
            end = steps.index(ending, at) if ending in steps[at:] else None
            during = played[max(at, first) : None if end is None else end + 1]
            if not any(ending.args[0] in other.nodes.get(vmid, ()) for other in during):
                dropped |= {at, end}
    return concerning([step for at, step in enumerate(steps) if at not in dropped], vmid)


def _ending(step):
    """Return the step that ends a fault; None if ``step`` begins none."""
    match step.name, step.args:
        case "power-cut" | "isolate" | "shutdown", _:
            return Step("return", step.args[:1])
        case "fill", _:
            return Step("free", step.args)
        case "mark", (node, _):
            return Step("unmark", (node,))
        case "maintenance", (node, "enable"):
            return Step("maintenance", (node, "disable"))
        case "drain", _:
            return Step("undrain", step.args)
        case "outage", (where, _) if where != EVERYWHERE:
            return step
        case "restart" | "update", _:
            return step
    return None
