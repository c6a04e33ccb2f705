"""Reports problems of the SDN configuration. The check of guest networks covers the nodes' devices."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from quorate.base.errors import QuorateError
from quorate.health.doctor.advice import manual
from quorate.health.doctor.problems import Kind
from quorate.health.doctor.trouble import CLUSTER, Trouble
from quorate.node.host import Host

if TYPE_CHECKING:
    from quorate.cfs.sdn.store import SdnStore

OLD_LOCK_SECONDS: Final = 600
"""A client holds the lock for one edit and apply."""
OLD_CHANGE_SECONDS: Final = 3600
"""Time for an administrator to finish a set of changes."""
MAX_LINES: Final = 10


def check_sdn_config(host: Host) -> list[Trouble]:
    """Raises CfsError."""
    if not any((host.cfs.root / "sdn").glob("*")):
        return []
    from quorate.cfs.sdn.store import SdnStore
    from quorate.config.sdn.model import SdnError

    store = SdnStore(host.cfs)
    try:
        return [*_old_lock(host), *_configuration(host, store), *_addresses(store)]
    except SdnError as err:
        return [Trouble(Kind.SDN_INVALID, str(err), ("pvecm history",), CLUSTER)]


def _old_lock(host: Host) -> Iterator[Trouble]:
    from quorate.config.sdn.files import LOCK_FILE

    if _age(host, LOCK_FILE) > OLD_LOCK_SECONDS:
        advice = manual("if no client is still working", "pvesh delete /cluster/sdn/lock --force 1")
        evidence = f"it was locked more than {OLD_LOCK_SECONDS // 60} minutes ago"
        yield Trouble(Kind.SDN_LOCKED, evidence, (advice,), CLUSTER)


def _configuration(host: Host, store: SdnStore) -> Iterator[Trouble]:
    from quorate.config.sdn import files
    from quorate.config.sdn.changes import changes, left_out
    from quorate.config.sdn.rules import problems
    from quorate.networks.mixed_cluster import missing_vnets, unfit_nodes

    running, pending = store.running(), store.pending()
    if lines := [*missing_vnets(running, unfit_nodes(host.cfs)).values()]:  # those nodes cannot report it
        yield Trouble(
            Kind.VNET_UNAVAILABLE, "\n".join(lines[:MAX_LINES]), ("pvesh get /cluster/sdn/zones",), CLUSTER
        )
    if lines := [*files.syntax_problems(store.texts()), *problems(pending)]:
        yield Trouble(
            Kind.SDN_INVALID, "\n".join(lines[:MAX_LINES]), ("grep -r . /etc/pve/sdn/*.cfg",), CLUSTER
        )
    ages = [_age(host, path) for path in files.PENDING_FILES if host.cfs.exists(path)]
    if (lines := [*map(str, changes(running, pending))]) and min(ages, default=0) > OLD_CHANGE_SECONDS:
        advice = (
            manual("to apply them", "pvesh set /cluster/sdn"),
            manual("to discard them", "pvesh create /cluster/sdn/rollback"),
        )
        yield Trouble(Kind.SDN_PENDING, "\n".join(lines[:MAX_LINES]), advice, CLUSTER)
    if lines := [f"{part}: {consequence}" for part, consequence in left_out(running, store.text)]:
        yield Trouble(
            Kind.SDN_LEFT_OUT, "\n".join(lines[:MAX_LINES]), ("pvesh get /cluster/sdn/zones",), CLUSTER
        )


def _addresses(store: SdnStore) -> Iterator[Trouble]:
    config, ipam = store.running(), store.ipam()
    for vnet in filter(config.assigns_addresses, config.vnets):
        for version in (4, 6):
            with suppress(QuorateError):  # an invalid subnet is reported as such
                subnets = [each for each in config.subnets_of(vnet) if each.network.version == version]
                if subnets and all(ipam.lowest_free(each) is None for each in subnets):
                    evidence = f"VNet '{vnet}': {', '.join(each.cidr for each in subnets)}"
                    yield Trouble(
                        Kind.SDN_SUBNET_FULL,
                        evidence,
                        ("pvesh get /cluster/sdn/ipams/pve/status",),
                        CLUSTER,
                        vnet,
                    )


def _age(host: Host, path: str) -> float:
    """Return 0 for a missing file."""
    try:
        return host.clock.now() - (host.cfs.root / path).stat().st_mtime
    except FileNotFoundError:
        return 0
