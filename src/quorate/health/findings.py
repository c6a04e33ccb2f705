"""A finding: one kind of problem of one subject, with the time since which it holds. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from quorate.doctor.problems import CLUSTER, Trouble

MAX_LINES: Final = 12
MAX_LINE: Final = 500
"""Limits on a finding's evidence and commands, so that it always fits into a status value."""
_PROMPT: Final = re.compile(r"\S+# ")


class Finding(NamedTuple):
    """It carries its own texts, because a node of an older version may not know its code."""

    code: str
    subject: str
    severity: str
    title: str
    meaning: str
    evidence: str
    commands: Sequence[str]
    since: int
    nodes: Sequence[str]
    """The nodes that report it."""

    @property
    def key(self) -> str:
        return finding_key(self.code, self.subject)


def finding_key(code: str, subject: str) -> str:
    return f"{code} {subject}"


def to_findings(troubles: Iterable[Trouble], node: str, now: int, since: Mapping[str, int]) -> list[Finding]:
    """Combine a node's problems by kind and subject. ``since``: by key, for those that held before."""
    groups: dict[tuple[str, str], list[Trouble]] = {}
    for trouble in troubles:
        groups.setdefault((trouble.kind.name, trouble.subject or f"node/{node}"), []).append(trouble)
    findings = []
    for (code, subject), group in groups.items():
        kind, commands = group[0].kind, (command for each in group for command in each.commands)
        findings.append(
            Finding(
                code=code,
                subject=subject,
                severity=kind.severity.value,
                title=kind.title,
                meaning=kind.meaning,
                evidence=_evidence(each.evidence for each in group),
                commands=_commands(each if _PROMPT.match(each) else f"{node}# {each}" for each in commands),
                since=min(now, since.get(finding_key(code, subject), now)),
                nodes=[node],
            )
        )
    return findings


def merge(findings: Iterable[Finding]) -> list[Finding]:
    """Combine those with the same key. All nodes describe the cluster alike, so the first text counts."""
    merged: dict[str, Finding] = {}
    for finding in findings:
        first = merged.setdefault(finding.key, finding)
        if first is finding:
            continue
        if finding.subject != CLUSTER and finding.evidence != first.evidence:
            evidence = _evidence([first.evidence, finding.evidence])
            first = first._replace(
                evidence=evidence, commands=_commands([*first.commands, *finding.commands])
            )
        nodes = sorted({*first.nodes, *finding.nodes})
        merged[finding.key] = first._replace(since=min(first.since, finding.since), nodes=nodes)
    return list(merged.values())


def _evidence(texts: Iterable[str]) -> str:
    lines = [*dict.fromkeys(line[:MAX_LINE] for text in texts for line in text.splitlines())]
    return "\n".join(lines if len(lines) <= MAX_LINES else [*lines[:MAX_LINES], "and more"])


def _commands(commands: Iterable[str]) -> list[str]:
    """Drop a command that is too long: a truncated one could do something else."""
    return [*dict.fromkeys(each for each in commands if len(each) <= MAX_LINE)][:MAX_LINES]
