"""``/cluster/networks``: private networks across the cluster, a quorate extension. Declarations and reads."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from quorate.access.changes import network_pool
from quorate.api.dispatch.caller import Caller
from quorate.api.operations.sdn.common import ALLOCATE, READ, VNET, store_of
from quorate.config.sdn.model import SdnError
from quorate.node.host import Host
from quorate.schema import ALL, Array, Boolean, Check, Context, Integer, Object, Operation, Parameters, String

_SEE: Final = (*READ, "SDN.Use")


def _list(ctx: Context, name: str | None = None) -> list[dict[str, Any]]:
    from quorate.networks.facts import read_members
    from quorate.networks.mixed_cluster import unfit_nodes
    from quorate.networks.private import PrivateNetwork, private_names
    from quorate.networks.reports import ERROR, PENDING, private_status, read_probes, read_reports

    store, caller = store_of(ctx), Caller.of(ctx).for_listing()
    config = store.running()
    names = [
        n for n in private_names(config) if name in (None, n) and caller.may(config.vnets[n].acl_path, *_SEE)
    ]
    if not names:
        return []
    ipam, reports, states = store.ipam(), read_reports(store.cfs), store.cfs.members().nodes
    members = read_members(Host(settings=ctx.settings, node=ctx.node))
    may_see, probes, rows = caller.guest_filter("VM.Audit"), read_probes(store.cfs), []
    unfit = unfit_nodes(store.cfs)
    for each in names:
        network, zone = PrivateNetwork.of(config, each), config.zones[config.vnets[each].zone]
        ids = {node: member.node_id for node, member in sorted(members.items()) if zone.is_on(node)}
        addresses, nodes = network.node_addresses(ids), []
        for node in ids:
            status, message = private_status(reports.get(node), probes.get(node), each, config.version)
            if node in unfit:
                status, message = ERROR, unfit[node]
            elif node in states and not states[node].online:
                status, message = PENDING, "the node is offline"
            optional = {"statusmsg": message, "address": str(addresses.get(node, ""))}
            nodes.append({"node": node, "status": status} | {k: v for k, v in optional.items() if v})
        reservations = ipam.reservations(config.subnets_of(each)[0])
        guests = [
            {"vmid": entry.vmid, "ip": str(entry.ip), "mac": entry.mac or ""}
            | ({"hostname": entry.hostname} if entry.hostname else {})
            for entry in sorted(reservations, key=lambda entry: int(entry.ip))
            if entry.vmid is not None and may_see(entry.vmid)
        ]
        row = {"name": each, "subnet": str(network.subnet), "gateway": str(network.gateway)}
        row |= {"pool": pool} if (pool := network_pool(caller.directory.users, each)) else {}
        numbers = {"vni": config.vnets[each].tag or 0, "mtu": zone.mtu or 1450}
        settings = {key: value for key, value in network.to_json().items() if key != "nics"}
        settings["inactive"] = [str(f) for f in network.forwards if not network.destination(f, reservations)]
        rows.append(
            {**row, **numbers, **settings, "nodes": nodes, "guests": guests, "digest": network.digest}
        )
    return rows


def _read(ctx: Context, name: str) -> dict[str, Any]:
    if rows := _list(ctx, name):
        return rows[0]
    raise SdnError(f"there is no private network '{name}'")


def _changing(function: str) -> Callable[..., str]:
    """Import the handler at its first call: pvecm loads the declarations for each of its commands."""

    def handler(ctx: Context, **params: Any) -> str:
        from quorate.api.operations.sdn import networks_changes

        return str(getattr(networks_changes, function)(ctx, **params))

    return handler


_PATH: Final = "/cluster/networks"
_ONLY_HERE: Final = "Not available in Proxmox VE."
_MAY_CHANGE: Final = Check("/sdn", (ALLOCATE,))
_TASK: Final = String(description="Identifier of the task.")
_NAME: Final[Parameters] = {"name": replace(VNET, description="Name of the network, and of its bridge.")}
_SETTINGS: Final[Parameters] = {
    "pool": String(
        description="Whoever may change the NICs in this pool, now or later, may use the network. An empty"
        " value ends that. Needs Permissions.Modify on the network.",
        max_length=256,
        optional=True,
    ),
    "nat": Boolean(
        description="Let guests connect to the outside, from their node's address. On in a new network.",
        optional=True,
    ),
    "allow": String(
        description="IPv4 addresses or networks that guests may connect to in spite of the isolation, such as"
        " a storage server or another private network. Replaces the list. Needs Sys.Modify on /.",
        format="string-list",
        optional=True,
    ),
    "forwards": String(
        description="Ports of all nodes that lead to a guest, each as tcp|udp:PORT:GUEST:PORT, where GUEST is"
        " a VMID or an address. Replaces the list. Needs Sys.Modify on /.",
        format="string-list",
        optional=True,
    ),
}
_NODE: Final = Object(
    properties={
        "node": String(description="The node."),
        "status": String(description="Whether it has the network.", enum=("available", "pending", "error")),
        "statusmsg": String(description="Why it does not.", optional=True),
        "address": String(description="Its own address in the network.", optional=True),
    }
)
_GUEST: Final = Object(
    properties={
        "vmid": Integer(description="The guest."),
        "ip": String(description="The address of its NIC."),
        "mac": String(description="The MAC address of its NIC."),
        "hostname": String(description="Its name.", optional=True),
    }
)
_NETWORK: Final = Object(
    properties={
        "name": String(description="Name of the network, and of its bridge."),
        "subnet": String(description="Its addresses."),
        "gateway": String(description="Its router and name server, on every node."),
        "vni": Integer(description="Its VXLAN ID."),
        "mtu": Integer(description="The MTU of its guests."),
        "via": String(description="The network that carries it, if not Corosync's link.", optional=True),
        "pool": String(description="The pool whose users may connect guests to it.", optional=True),
        "nat": Boolean(description="Whether guests can connect to the outside."),
        "unencrypted": Boolean(description="Whether it may use public addresses."),
        "allow": Array(description="Exceptions from its isolation.", items=String()),
        "forwards": Array(description="Its port forwards.", items=String()),
        "inactive": Array(description="The port forwards whose NIC is no longer there.", items=String()),
        "nodes": Array(description="Its nodes.", items=_NODE),
        "guests": Array(description="The guests with an address that the caller may see.", items=_GUEST),
        "digest": String(description="Digest of its settings, to detect changes."),
    }
)

LIST: Final = Operation(
    method="GET",
    path=_PATH,
    name="list_private_networks",
    description=f"List the private networks that the caller may use or audit. {_ONLY_HERE}",
    handler=_list,
    returns=Array(items=_NETWORK, link="{name}"),
    permission=ALL,
    protected=True,
)
READ_ONE: Final = Operation(
    method="GET",
    path=f"{_PATH}/{{name}}",
    name="read_private_network",
    description=f"Show a private network with its nodes and guests. {_ONLY_HERE}",
    handler=_read,
    parameters=_NAME,
    returns=_NETWORK,
    permission=Check("/sdn/zones/{name}/{name}", _SEE),
    protected=True,
)
CREATE: Final = Operation(
    method="POST",
    path=_PATH,
    name="create_private_network",
    description=(
        "Create an isolated network across the nodes, with DHCP, names and NAT. It is removed again if a node"
        f" cannot provide it. {_ONLY_HERE}"
    ),
    handler=_changing("create"),
    parameters={
        **_NAME,
        "subnet": String(
            description="Its IPv4 addresses. Default: a free /24.", format="CIDR", optional=True
        ),
        "via": String(
            description="The nodes' network that carries it. Default: the migration network, or else"
            " Corosync's first link.",
            format="CIDR",
            optional=True,
        ),
        "nodes": String(
            description="Its nodes. Default: all, also future ones.", format="pve-node-list", optional=True
        ),
        "unencrypted": Boolean(description="Let it use the nodes' public addresses.", optional=True),
        **_SETTINGS,
    },
    returns=_TASK,
    permission=_MAY_CHANGE,
    protected=True,
    planned=True,
)
UPDATE: Final = Operation(
    method="PUT",
    path=f"{_PATH}/{{name}}",
    name="update_private_network",
    description=f"Change a private network's pool, NAT, port forwards or allowed destinations. {_ONLY_HERE}",
    handler=_changing("update"),
    parameters={
        **_NAME,
        **_SETTINGS,
        "digest": String(
            description="Refuse if the network has another digest.", max_length=64, optional=True
        ),
    },
    returns=_TASK,
    permission=_MAY_CHANGE,
    protected=True,
    planned=True,
)
DESTROY: Final = Operation(
    method="DELETE",
    path=f"{_PATH}/{{name}}",
    name="destroy_private_network",
    description=f"Remove a private network that no guest uses, with its permissions. {_ONLY_HERE}",
    handler=_changing("destroy"),
    parameters=_NAME,
    returns=_TASK,
    permission=_MAY_CHANGE,
    protected=True,
    planned=True,
)

OPERATIONS: Final = [LIST, READ_ONE, CREATE, UPDATE, DESTROY]
