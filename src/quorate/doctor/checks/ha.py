"""Collects the facts about HA for ``pvecm doctor``, and diagnoses them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from quorate.base.errors import ClusterError
from quorate.config.availability.ha import RESOURCES_FILE
from quorate.doctor.checks.ha_rules import HaFacts, diagnose
from quorate.doctor.problems import Trouble
from quorate.ha.preview import Preview, list_names
from quorate.ha.watchdog.resets import last_reset
from quorate.node.host import Host

CHECKUP_SECONDS: Final = 15.0
"""No further node's failure is previewed after this time: the doctor has to answer within half a minute."""


@dataclass(frozen=True, slots=True)
class Checkup:
    troubles: tuple[Trouble, ...] = ()
    unchecked: tuple[str, ...] = ()


def check_ha(host: Host) -> Checkup:
    """Return nothing if the cluster has no HA resources. Raises CfsError."""
    if not _is_configured(host):
        return Checkup()
    deadline = host.clock.monotonic() + CHECKUP_SECONDS
    preview = Preview(host)
    view = preview.view
    online = sorted(node for node, is_online in view.members.items() if is_online)
    pending = online if view.quorate and view.config.resources and len(view.members) > 1 else []
    forecasts, cause = {}, "it takes too long; use 'ha-manager what-if'"
    try:
        while pending and host.clock.monotonic() < deadline:
            forecasts[pending[0]] = preview.forecast(pending[:1])
            pending = pending[1:]
    except ClusterError as err:
        cause = str(err)
    facts = HaFacts(
        view=view,
        forecasts=forecasts,
        fencing_problems=preview.fencing.problems,
        resets={node: reset for node in view.members if (reset := last_reset(host.cfs, node))},
    )
    unchecked = (f"the effect of a failure of {list_names(pending)}: {cause}",) if pending else ()
    return Checkup(tuple(diagnose(facts)), unchecked)


def _is_configured(host: Host) -> bool:
    """Return whether ``resources.cfg`` has any content. Raises CfsError."""
    try:
        return bool(host.cfs.read(RESOURCES_FILE).strip())
    except FileNotFoundError:
        return False
