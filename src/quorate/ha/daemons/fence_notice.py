"""The notification that a node is being fenced, or has been."""

from __future__ import annotations

import time

from quorate.ha.engine.effects import NotifyFencing
from quorate.notify import Event, Severity


def fencing_event(effect: NotifyFencing, master: str) -> Event:
    node, status = effect.node, effect.status
    if effect.succeeded:
        title = f"Successfully fenced node '{node}'"
        summary = f"Node '{node}' is fenced. Its managed guests are being recovered on other nodes."
    else:
        title = f"Trying to fence node '{node}'"
        summary = f"Node '{node}' has failed. Its managed guests will be recovered once it is fenced."
    lines = [summary, f"Master: {master}", "", "Nodes:"]
    lines += [f"  {name}: {state}" for name, state in sorted(status.node_status.items())]
    lines += ["", f"Resources on '{node}':"]
    lines += [
        f"  {sid}: {service.state}" + (f" ({service.reason})" if service.reason else "")
        for sid, service in sorted(status.service_status.items())
        if service.node == node
    ]
    lines += ["", "See 'ha-manager status' for the current state."]
    fields = {"type": "fencing", "hostname": node}
    return Event(title, "\n".join(lines), Severity.ERROR, fields, time=time.time())
