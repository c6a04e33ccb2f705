"""The checks and the plan before the pending SDN configuration is applied, and the task that follows."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Final

from quorate.access.changes import grantees
from quorate.access.directory import directory_of
from quorate.api.dispatch.caller import Caller
from quorate.api.operations.sdn.removal import forget_removed, removed_paths
from quorate.base.errors import QuorateError
from quorate.cfs.client import Cfs
from quorate.cfs.peers import proxmox_nodes
from quorate.cfs.sdn.store import SdnStore
from quorate.cluster.remote import Remote, connect_within
from quorate.config.fw.model import CLUSTER_FILE, vnet_file
from quorate.config.sdn import files
from quorate.config.sdn.changes import changes, left_out
from quorate.config.sdn.model import SdnConfig, SdnError, Subnet, Vnet
from quorate.config.sdn.rules import new_problems
from quorate.firewall.files import dependent_files, read_text
from quorate.guests.core.config.vnet_users import users_of
from quorate.networks.mixed_cluster import creation_blockers
from quorate.node.host import Host
from quorate.schema import Context, Effect, Kind, Plan
from quorate.schema.plans import note, sentence
from quorate.tasks import start_worker

RELOAD_SECONDS: Final = 300.0
"""A Proxmox VE node reloads its whole network, which takes minutes with hundreds of VNets."""
MAX_NAMED: Final = 10
"""Guests in one message."""

_HARMLESS: Final = frozenset(
    ("alias", "dhcp-range", "dnszone", "dnszoneprefix", "dns", "reversedns", "nodes")
)
"""Keys whose change interrupts no traffic. `check_pending` covers ``nodes``."""
_RULE_WITH_SET: Final = re.compile(r"^[^#|\n]*\+sdn/[^#\n]*", re.MULTILINE)


def check_pending(ctx: Context, store: SdnStore, running: SdnConfig, pending: SdnConfig) -> None:
    """Raise SdnError with every blocker of applying ``pending``."""
    blockers = [*files.syntax_problems(store.texts()), *new_problems(running, pending)]
    blockers += removal_blockers(ctx, running.vnets.keys() - pending.vnets.keys())
    blockers += _stranded_guests(store.cfs, running, pending)
    if pending.vnets.keys() - running.vnets.keys():
        blockers += creation_blockers(store.cfs)
    document = files.load_object(files.RUNNING_FILE, store.content(files.RUNNING_FILE))
    for change in changes(running, pending):
        for key, part in (("controller", "controllers"), ("fabric", "fabrics")):
            name = change.new.text(key) if change.new else None
            if name and name not in ((document.get(part) or {}).get("ids") or {}):
                blockers.append(f"{change.entry} needs the {key} '{name}', which only Proxmox VE can apply")
    if blockers:
        raise SdnError(f"the SDN configuration was not applied: {'; '.join(blockers)}")


def removal_blockers(ctx: Context, vnets: Collection[str]) -> list[str]:
    """List the guests and firewall rules that still need these VNets."""
    if not vnets:
        return []
    cfs, may_see, blockers = Cfs(ctx.settings), Caller.of(ctx).guest_filter("VM.Audit"), []
    for vnet, users in users_of(cfs, vnets).items():
        shown = [str(user.vmid) for user in users if may_see(user.vmid)][:MAX_NAMED]
        names = ", ".join([*shown, *([f"{rest} not shown"] if (rest := len(users) - len(shown)) else [])])
        blockers.append(f"VNet '{vnet}' is used by guests ({names}): remove or reconnect their NICs first")
    for path in sorted({CLUSTER_FILE, *dependent_files(cfs)} - set(map(vnet_file, vnets))):
        rules = " ".join(match[0] for match in _RULE_WITH_SET.finditer(read_text(cfs, path).lower()))
        blockers += [
            f"a rule in {path} uses an IP set of VNet '{vnet}': remove that rule first"
            for vnet in sorted(vnets)
            if f"+sdn/{vnet.lower()}-" in rules
        ]
    return blockers


def plan(ctx: Context, running: SdnConfig, pending: SdnConfig) -> Plan:
    cfs, differences = Cfs(ctx.settings), changes(running, pending)
    causes: dict[str, str] = {}
    for change in differences:
        entry = change.entry
        if change.old is not None and not _HARMLESS.issuperset(change.keys or ["type"]):
            own = [entry.name] if isinstance(entry, Vnet) else [v.name for v in running.vnets_of(entry.name)]
            causes |= dict.fromkeys([entry.vnet] if isinstance(entry, Subnet) else own, str(change))
    effects = [
        Effect(
            Kind.BREAK,
            f"guest {user.vmid} in {vnet}",
            f"Guest {user.vmid} can lose its connections in VNet {vnet}: {causes[vnet]}.",
            user.vmid,
        )
        for vnet, users in users_of(cfs, causes).items()
        for user in users
    ]
    effects += [note(text, vmid) for vmid, text in _joining_guests(cfs, running, pending)]
    users = directory_of(ctx.settings).users
    effects += [
        Effect(Kind.REVOKE, path, f"The permissions on {path} are removed.")
        for path in removed_paths(running, pending)
        if grantees(users, path)
    ]
    effects += [
        Effect(
            Kind.BREAK, node, f"{node} runs Proxmox VE: it reloads its network, with its own pending changes."
        )
        for node in _online_proxmox_nodes(cfs)
    ]
    steps = (
        *(sentence(str(change)) for change in differences),
        "Wait until all online nodes have applied it.",
    )
    return Plan(steps=steps, effects=tuple(effects))


def reload_all(ctx: Context, before: SdnConfig, running: SdnConfig) -> str:
    """Start the task that waits for the nodes, after ``running`` has replaced ``before``."""
    from quorate.networks.rollout import await_nodes

    def reload(_: object) -> None:
        host, failures = Host(settings=ctx.settings, node=ctx.node), []
        store = SdnStore(host.cfs)
        for change in changes(before, running):
            host.out.line(str(change))
        for _vmid, text in _joining_guests(host.cfs, before, running):
            host.out.warning(text)
        for part, consequence in left_out(running, store.text):
            host.out.line(f"{part}: {consequence}")
        try:
            await_nodes(host, running.version)
        except QuorateError as err:
            failures.append(str(err))
        for node in _online_proxmox_nodes(host.cfs):
            try:
                _reload_proxmox_node(host, store, node)
            except QuorateError as err:
                failures.append(f"node '{node}': {err}")
        if failures:
            raise SdnError(f"{'; '.join(failures)}. Correct the cause, and apply again")

    forget_removed(ctx, before, running)
    return str(start_worker("reloadnetworkall", "", ctx.user, reload, ctx.settings))


def reload_node(ctx: Context) -> str:
    """Start the task that a Proxmox VE member requests after it has applied the SDN configuration."""
    from quorate.networks.rollout import await_nodes

    def reload(_: object) -> None:
        host = Host(settings=ctx.settings, node=ctx.node)
        await_nodes(host, SdnStore(host.cfs).running().version, [ctx.node])

    ctx.review(lambda: Plan(steps=(f"Apply the running SDN configuration on {ctx.node}.",)))
    return str(start_worker("srvreload", "networking", ctx.user, reload, ctx.settings))


def _stranded_guests(cfs: Cfs, running: SdnConfig, pending: SdnConfig) -> Iterator[str]:
    """Yield a blocker for each guest whose node would lose its VNet."""
    zones = {name: (running.zone_of(name), pending.zone_of(name)) for name in pending.vnets}
    moved = {name: (old, new) for name, (old, new) in zones.items() if old and new and old.nodes != new.nodes}
    for vnet, users in users_of(cfs, moved).items():
        old, new = moved[vnet]
        for node in sorted(
            {user.node for user in users if old.is_on(user.node) and not new.is_on(user.node)}
        ):
            yield f"node '{node}' would lose VNet '{vnet}', which its guests use: migrate them first"


def _joining_guests(cfs: Cfs, before: SdnConfig, after: SdnConfig) -> Iterator[tuple[int, str]]:
    """A NIC may name a bridge before it exists, and was then authorized as for a node's own bridge."""
    for vnet, users in users_of(cfs, after.vnets.keys() - before.vnets.keys()).items():
        for user in users:
            yield user.vmid, f"guest {user.vmid} already has a NIC on '{vnet}', and so joins the new VNet"


def _online_proxmox_nodes(cfs: Cfs) -> list[str]:
    members = cfs.members().nodes
    return sorted(node for node in proxmox_nodes(cfs) if node in members and members[node].online)


def _reload_proxmox_node(host: Host, store: SdnStore, node: str) -> None:
    """Without controllers and fabrics, the node's FRR configuration may be its administrator's own."""
    has_frr = any(store.text(f"sdn/{name}.cfg").strip() for name in ("controllers", "fabrics"))
    host.out.line(f"{node}: reloading the network")
    Remote(host, node, options=connect_within(10)).run(
        *("pvesh", "set", f"/nodes/{node}/network", "--regenerate-frr", str(int(has_frr))),
        timeout=RELOAD_SECONDS,
    )
