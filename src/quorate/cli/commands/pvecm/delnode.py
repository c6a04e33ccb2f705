"""``pvecm delnode``: shows the plan, removes the node, and cleans up afterwards."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, cast

from quorate.api.operations.cluster.node_cleanup import TRACES
from quorate.base.errors import ClusterError
from quorate.base.settings import Settings
from quorate.cli.framework.operation_commands import call
from quorate.node.host import Host


def delnode(settings: Settings, params: Mapping[str, Any]) -> int:
    """Run ``pvecm delnode``. Raises ClusterError, CfsError."""
    from quorate.cluster import conffile, membership
    from quorate.cluster.removal import node_cleanup
    from quorate.corosync.conf_edit import find_node

    host, given = Host(settings=settings), params["node"]
    member = find_node(conffile.read(host), given)
    node = member or given
    if params.get("plan"):
        print(plan_text(cast(dict[str, Any], call(settings, TRACES, {"node": node}))))
        return 0
    cleanup, renew = params.get("cleanup", False), params.get("renew-secrets", False)
    if member is not None or not (cleanup or renew):
        membership.remove(host, node)
    elif not node_cleanup.was_member(host, node):
        text = f"'{given}' is neither a member of the cluster nor does anything refer to it"
        if not renew:
            raise ClusterError(text)
        host.out.warning(f"{text}: no node is removed")
    if renew and not cleanup:
        node_cleanup.revoke_access(host, node)
    if cleanup:
        for trace in node_cleanup.clean_up(host, node):
            print(f"left: {trace.path}, line {trace.line}: {trace.text}")
    if renew:
        node_cleanup.renew_secrets(host)
    return 0


def plan_text(plan: Mapping[str, Any]) -> str:
    """Render the steps of the removal plan in order."""
    node = plan["node"]
    lines = []
    if plan["member"]:
        lines.append(f"pvecm delnode {node}")
        if "refusal" in plan:
            lines.append(f"  is refused now: {plan['refusal']}")
        else:
            votes, expected, needed = plan["votes"], plan["expected"], plan["needed"]
            lines.append(f"  leaves {votes} of {expected} votes present, {needed} are needed")
            lines += [f"  {text}" for text in plan.get("warnings", [])]
    else:
        lines.append(f"'{node}' is not in corosync.conf")
    if plan["guests"]:
        guests = ", ".join(map(str, plan["guests"]))
        lines.append(f"  its guests lose their node, migrate them first: {guests}")
    cleaned = [trace for trace in plan["traces"] if trace["cleaned"]]
    left = [trace for trace in plan["traces"] if not trace["cleaned"]]
    if cleaned or plan["directory"]:
        lines += ["", f"pvecm delnode {node} --cleanup", "  then also removes"]
        lines += [f"    {trace['file']}, line {trace['line']}: {trace['text']}" for trace in cleaned]
        if plan["directory"] and not plan["guests"]:
            lines.append(f"    nodes/{node}")
    if left:
        lines += ["", "To change by hand:"]
        lines += [f"    {trace['file']}, line {trace['line']}: {trace['text']}" for trace in left]
    lines += [
        "",
        f"pvecm delnode {node} --renew-secrets",
        "  gives all other nodes new keys and certificates, so that it can't come back.",
        "  All of them must be online; everybody has to log in again",
    ]
    return "\n".join(lines)
