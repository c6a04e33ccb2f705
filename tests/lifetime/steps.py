"""The steps of a run, and their text form: ``snapshot 100 s1 !kill:0.8``."""

from typing import NamedTuple

INTERRUPTS = ("stop", "kill", "power")
"""Ctrl-C, SIGKILL for the task, and a power cut of the guest's node."""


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


def parse_steps(text):
    """Raises ValueError."""
    steps = []
    for number, line in enumerate(text.splitlines(), 1):
        command, _, suffix = line.partition("#")[0].partition("!")
        interrupt, _, delay = suffix.strip().partition(":")
        if suffix and not (interrupt in INTERRUPTS and delay.replace(".", "", 1).isdecimal()):
            raise ValueError(f"line {number}: expected !{'|'.join(INTERRUPTS)}:SECONDS, not '!{suffix}'")
        if words := command.split():
            steps.append(Step(words[0], tuple(words[1:]), interrupt, float(delay or 0)))
    return steps


def concerning(steps, vmid):
    """Return the steps that can have affected a guest: its own, those of its origins, and the faults."""
    wanted, kept = {vmid}, []
    for step in reversed(steps):
        if not step.guests or wanted & set(step.guests) or step.interrupt == "power":
            wanted |= set(step.guests[:1])
            kept.append(step)
        if step.name in ("create", "clone") and step.guests[-1] != vmid and not step.interrupt:
            wanted.discard(step.guests[-1])
    return kept[::-1]
