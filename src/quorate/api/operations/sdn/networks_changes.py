"""Creates, changes and removes private networks. Each applies at once, and leaves nothing pending."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from ipaddress import IPv4Network
from typing import Any, TypeVar

from quorate.access import changes as access
from quorate.access.directory import directory_of
from quorate.access.store import change_users
from quorate.access.users import network_path
from quorate.api.operations.sdn import removal, rollout, vnets
from quorate.api.operations.sdn.common import invalid, require, store_of
from quorate.base.errors import QuorateError
from quorate.base.undo import UndoList, taken_back
from quorate.cfs.log import record
from quorate.cfs.peers import proxmox_nodes
from quorate.cfs.sdn.store import SdnStore
from quorate.config import datacenter
from quorate.config.sdn.model import Network, SdnConfig
from quorate.config.sdn.rules import check_change
from quorate.guests.core.config.vnet_users import users_of
from quorate.networks.creation import (
    Request,
    add_network,
    check_ports,
    remove_network,
    revoke_access,
    with_forwards,
    with_settings,
)
from quorate.networks.errors import NetworkError
from quorate.networks.mixed_cluster import creation_blockers
from quorate.networks.private import DOMAIN, Forward, PrivateNetwork
from quorate.networks.reports import read_reports
from quorate.networks.rollout import await_nodes
from quorate.networks.survey import probe, survey_nodes
from quorate.node.host import Host
from quorate.schema import Context, Effect, Kind, Plan
from quorate.schema.plans import note
from quorate.tasks import start_worker

T = TypeVar("T")


def create(ctx: Context, name: str, pool: str | None = None, **params: Any) -> object:
    host, store = Host(settings=ctx.settings, node=ctx.node), store_of(ctx)
    via = _parse("via", ipaddress.ip_network, params["via"]) if "via" in params else _migration_network(store)
    request = Request(
        name=name,
        subnet=_parse("subnet", IPv4Network, params["subnet"]) if "subnet" in params else None,
        via=via,
        nodes=tuple(params.get("nodes", ())),
        unencrypted=bool(params.get("unencrypted")),
    )
    settings, granted = _settings(ctx, params), _pool_effects(ctx, name, pool)
    if name not in store.running().vnets:  # or its own bridge would be blamed
        vnets.refuse_interface_name(ctx, name)
    if blockers := creation_blockers(store.cfs):
        raise NetworkError("; ".join(blockers))
    surveys = survey_nodes(host)
    with _changing(store) as before:
        config = add_network(before, request, surveys)
        network = _changed(store, config, name, settings)
        config = with_settings(config, network)
        check_ports(network.forwards, config.zones[name], surveys)
        if users_of(store.cfs, [name]).get(name):
            raise NetworkError(f"guests already have a NIC on a bridge '{name}': choose another name")
        check_change(before, config)
        carrier = via or "the network of Corosync"
        warning = f"its traffic between the nodes is not encrypted, and uses {carrier}"
        steps = (
            f"Create the network {name} with the subnet {network.subnet}.",
            "Probe it between the nodes.",
        )
        ctx.review(lambda: Plan(steps=steps, effects=(note(warning), *granted)))
        config = _commit(ctx, store, config, f"create network '{name}'")

    def remove() -> None:
        with _changing(store) as current:
            _check_unused(ctx, name)
            version = _commit(ctx, store, remove_network(current, name), f"remove network '{name}'").version
        await_nodes(host, version, vnets=[name])

    def work(_upid: object) -> None:
        undo = UndoList()
        undo.add(f"remove network '{name}'", remove, by_hand=f"pvecm network destroy {name}")
        with taken_back(undo, host.out.line, f"creating network '{name}'"):
            await_nodes(host, config.version, request.nodes or None, vnets=[name])
            if failures := probe(host, config, [name]):
                raise NetworkError("; ".join(f"between {host.node} and {n}, {why}" for _, n, why in failures))
            _set_pool(ctx, name, pool)
            undo.commit()
        host.out.line(warning)
        for node, report in sorted(read_reports(host.cfs).items()):
            if report.obstacle and config.zones[name].is_on(node):
                host.out.warning(f"node '{node}': {report.obstacle}")
        host.out.line(f"network '{name}' is ready: {network.subnet}, names in {name}.{DOMAIN}")
        host.out.line(f"connect a guest with 'bridge={name}', and let it use DHCP")

    return start_worker("networkcreate", name, ctx.user, work, ctx.settings)


def update(ctx: Context, name: str, pool: str | None = None, **params: Any) -> object:
    store, settings = store_of(ctx), _settings(ctx, params)
    surveys = survey_nodes(Host(settings=ctx.settings, node=ctx.node)) if settings.get("forwards") else {}
    with _changing(store) as before:
        old = PrivateNetwork.of(before, _existing(before, name))
        if params.get("digest", old.digest) != old.digest:
            raise NetworkError(f"network '{name}' has changed since it was read: open it again")
        new = _changed(store, before, name, settings)
        config = with_settings(before, new)
        added = [each for each in new.forwards if each not in old.forwards]
        check_ports(added, config.zones[config.vnets[name].zone], surveys)
        lost = [f"NAT of {name}"] if old.nat and not new.nat else []
        lost += [f"port forward {each}" for each in old.forwards if each not in new.forwards]
        lost += [f"access to {each}" for each in old.allow if each not in new.allow]
        effects = tuple(
            Effect(Kind.BREAK, text, f"The {text} ends, also for open connections.") for text in lost
        )
        effects += tuple(_pool_effects(ctx, name, pool))
        ctx.review(lambda: Plan(steps=(f"Change the network {name} on all nodes.",), effects=effects))
        config = _commit(ctx, store, config, f"change network '{name}'")
        _set_pool(ctx, name, pool)
    return _await(ctx, "networkupdate", name, config)


def destroy(ctx: Context, name: str) -> object:
    store = store_of(ctx)
    with _changing(store) as before:
        _check_unused(ctx, _existing(before, name))
        config, users = remove_network(before, name), directory_of(ctx.settings).users
        effects = [
            Effect(Kind.DELETE, f"network {name}", f"The network {name} and its settings are removed.")
        ]
        for subnet in before.subnets_of(name):
            if isinstance(subnet.network, IPv4Network):
                config, revoked = revoke_access(config, subnet.network)
                effects += [
                    Effect(
                        Kind.REVOKE,
                        f"access of {other} to {to}",
                        f"The access of {other} to {to} is removed.",
                    )
                    for other, to in revoked
                ]
        if paths := [
            path for path in removal.removed_paths(before, config) if access.has_grants(users, path)
        ]:
            effects.append(Effect(Kind.REVOKE, paths[0], f"The permissions on {paths[0]} are removed."))
        ctx.review(
            lambda: Plan(steps=(f"Remove the network {name} from all nodes.",), effects=tuple(effects))
        )
        config = _commit(ctx, store, config, f"remove network '{name}'")
        removal.forget_removed(ctx, before, config)
    return _await(ctx, "networkdestroy", name, config)


@contextmanager
def _changing(store: SdnStore) -> Iterator[SdnConfig]:
    with store.locked():
        if (running := store.running()) != store.pending():
            raise NetworkError(
                "the SDN configuration has pending changes, which this would apply too: apply them with"
                " 'pvesh set /cluster/sdn', or discard them with 'pvesh create /cluster/sdn/rollback'"
            )
        yield running


def _commit(ctx: Context, store: SdnStore, config: SdnConfig, what: str) -> SdnConfig:
    try:
        store.save(config)
        running = store.commit()
    except QuorateError:
        with suppress(QuorateError):
            store.rollback()
        raise
    record(ctx.settings, f"SDN: {what}", user=ctx.user)
    return running


def _await(ctx: Context, task: str, name: str, config: SdnConfig) -> object:
    host = Host(settings=ctx.settings, node=ctx.node)
    return start_worker(
        task, name, ctx.user, lambda _: await_nodes(host, config.version, vnets=[name]), ctx.settings
    )


def _existing(config: SdnConfig, name: str) -> str:
    if name not in config.vnets or not config.is_managed(name):
        raise NetworkError(f"there is no private network '{name}'")
    return name


def _check_unused(ctx: Context, name: str) -> None:
    if blockers := rollout.removal_blockers(ctx, [name]):
        raise NetworkError("; ".join(blockers))


def _settings(ctx: Context, params: dict[str, Any]) -> dict[str, Any]:
    """Both lists open the nodes themselves, so the privileges of the SDN do not suffice for them."""
    settings = {"nat": bool(params["nat"])} if "nat" in params else {}
    parsers: dict[str, Callable[[str], object]] = {"allow": IPv4Network, "forwards": Forward.parse}
    lists: dict[str, Sequence[object]] = {}
    for key in parsers.keys() & params.keys():
        require(ctx, "/", "Sys.Modify")
        lists[key] = tuple(dict.fromkeys(_parse(key, parsers[key], text) for text in params[key]))
    return {**settings, **lists}


def _changed(store: SdnStore, config: SdnConfig, name: str, settings: dict[str, Any]) -> PrivateNetwork:
    network = PrivateNetwork.of(config, name)
    if "forwards" in settings:
        reservations = store.ipam().reservations(config.subnets_of(name)[0])
        network = with_forwards(network, settings["forwards"], reservations)
    return replace(network, **settings)


def _parse(key: str, parser: Callable[[str], T], text: str) -> T:
    try:
        return parser(text)
    except ValueError as err:
        raise invalid(key, str(err)) from err


def _migration_network(store: SdnStore) -> Network | None:
    migration = datacenter.parse(store.text(datacenter.FILE))[0].get("migration")
    text = migration.get("network") if isinstance(migration, dict) else None
    return ipaddress.ip_network(str(text), strict=False) if text else None


def _pool_effects(ctx: Context, name: str, pool: str | None) -> list[Effect]:
    """Authorize giving the network to ``pool``: "" takes it from its pool, and None changes nothing."""
    if pool is None:
        return []
    require(ctx, network_path(name), "Permissions.Modify")
    users, effects = directory_of(ctx.settings).users, []
    if (old := access.network_pool(users, name)) not in (None, pool):
        text = f"The users of pool {old} can no longer connect guests to it. Connected guests stay."
        effects.append(Effect(Kind.REVOKE, network_path(name), text))
    if pool:
        access.require_pool(users, pool)
        if pool != old and (proxmox := proxmox_nodes(store_of(ctx).cfs)):
            raise NetworkError(
                f"node '{min(proxmox)}' runs Proxmox VE, which would drop the network from the pool:"
                f" omit the pool, and grant PVESDNUser on {network_path(name)} instead"
            )
        effects.append(note(f"whoever may change the NICs in pool {pool} may connect guests to it"))
    return effects


def _set_pool(ctx: Context, name: str, pool: str | None) -> None:
    if pool is not None:
        with change_users(ctx.settings) as (users, _):
            access.set_network_pool(users, name, pool or None)
