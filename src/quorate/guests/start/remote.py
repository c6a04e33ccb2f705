"""Has any node run the start check now, for planned work and for guests that HA does not manage."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import Any, Final

from quorate.base.errors import QuorateError
from quorate.base.process.commands import CommandError
from quorate.cluster.remote import Remote, connect_within
from quorate.config.guest import path_of
from quorate.guests.core.start_check import Purpose, StartResult
from quorate.guests.start.published import nodes_without_check, result_in
from quorate.node.host import Host

COMMAND: Final = "check-starts"
"""The internal command of ``qm`` that prints `answer`, for both guest types."""
BATCH: Final = 2000
"""Guests per command; their IDs must fit into one argument."""
TIMEOUT: Final = 150.0
CONNECT_TIMEOUT: Final = 10


def check_on(host: Host, node: str, vmids: Iterable[int], purpose: Purpose) -> dict[int, StartResult]:
    """Return a result for each guest. It is ``unknown`` if the node cannot be asked. Raises CfsError."""
    cfs, wanted = host.cfs, sorted(vmids)
    if node != host.node:
        member = cfs.members().nodes.get(node)
        reason = nodes_without_check(cfs).get(node) if member and member.online else f"{node} is offline"
        if reason is not None:
            return dict.fromkeys(wanted, StartResult(unknown=reason))
    entries: dict[str, Any] = {}
    try:
        for first in range(0, len(wanted), BATCH):
            entries |= _ask(host, node, wanted[first : first + BATCH], purpose)
    except (QuorateError, ValueError, TypeError) as err:
        cause = err.stderr.strip().partition("\n")[0] or err.reason if isinstance(err, CommandError) else err
        return dict.fromkeys(wanted, StartResult(unknown=f"the start check on {node} failed: {cause}"))
    guests, results = cfs.guests_fresh(), {}
    for vmid in wanted:
        content = (
            cfs.read_fresh(path_of(guests[vmid].node, guests[vmid].kind, vmid)) if vmid in guests else None
        )
        results[vmid] = result_in(entries.get(str(vmid)), node, content or b"", purpose)
    return results


def answer(host: Host, vmids: Iterable[int], purpose: Purpose) -> dict[str, Any]:
    """Check the guests on this node, and return the results as JSON values. Raises CfsError, StorageError."""
    from quorate.guests.start.prediction import Predictor  # imports both guest types

    return {str(vmid): checked.to_json() for vmid, checked in Predictor(host).check_all(vmids, [purpose])}


def _ask(host: Host, node: str, vmids: Sequence[int], purpose: Purpose) -> dict[str, Any]:
    if node == host.node:
        return answer(host, vmids, purpose)
    remote = Remote(host, node, options=connect_within(CONNECT_TIMEOUT))
    output = remote.run("qm", COMMAND, purpose.value, ",".join(map(str, vmids)), timeout=TIMEOUT).stdout
    return dict(json.loads(output.strip().rpartition("\n")[2]))  # a login script may print before it
