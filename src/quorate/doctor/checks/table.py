"""The table of the checks of the doctor and of health. A new one needs only a row here."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from quorate.doctor.checks.acme import check_acme
from quorate.doctor.checks.archives import check_archives
from quorate.doctor.checks.backup import check_backups
from quorate.doctor.checks.block.iscsi import check_iscsi
from quorate.doctor.checks.block.pools import POOLS_SECONDS, check_pools
from quorate.doctor.checks.ceph import CEPH_SECONDS, diagnose
from quorate.doctor.checks.container_volumes import check_container_volumes
from quorate.doctor.checks.containers import check_containers
from quorate.doctor.checks.disk_filters import check_filters
from quorate.doctor.checks.firewall import check_firewall
from quorate.doctor.checks.fork_server import check_fork_server
from quorate.doctor.checks.guests import check_guests
from quorate.doctor.checks.ha import CHECKUP_SECONDS, check_fast_failover
from quorate.doctor.checks.lvm import check_lvm
from quorate.doctor.checks.notifications import check_notifications
from quorate.doctor.checks.orphans import check_orphans
from quorate.doctor.checks.passthrough import check_passthrough
from quorate.doctor.checks.realms import check_realms
from quorate.doctor.checks.replication import check_lost_writes, check_replicas, check_replication
from quorate.doctor.checks.repositories import LIST_TIMEOUT, check_repositories, check_repository_records
from quorate.doctor.checks.served_certificate import check_served_certificate
from quorate.doctor.checks.shared_settings import check_shared_settings
from quorate.doctor.checks.space import check_space
from quorate.doctor.checks.templates import check_template_indexes
from quorate.doctor.checks.updates import (
    APT_SECONDS,
    check_planned_work,
    check_restarts,
    check_security_updates,
)
from quorate.doctor.checks.vm_devices import device_mismatches
from quorate.doctor.checks.vm_layouts import review_layouts
from quorate.doctor.checks.vms import review_configs, review_images, review_requirements
from quorate.doctor.facts import Facts
from quorate.doctor.merges import check_merges
from quorate.doctor.problems import Trouble
from quorate.doctor.rules import troubles
from quorate.guests.qemu.run.run_state import paused_by_io_error
from quorate.guests.start.prediction import GUEST_TIMEOUT
from quorate.node.host import Host

QUICK: Final = 10.0
"""Such a check runs in the health daemon's own process, so it must not touch a storage."""
REGULAR: Final = 60.0
SLOW: Final = 300.0
RARE: Final = 1800.0


@dataclass(frozen=True, slots=True)
class Check:
    """``subject``: names it if it fails or hangs. ``timeout``: seconds, instead of the caller's."""

    subject: str
    run: Callable[[Host], Sequence[Trouble]]
    timeout: float | None = None
    needs_mount: bool = True
    """Without /etc/pve, its result is meaningless."""
    interval: float = SLOW
    """Seconds between two runs by the health daemon."""
    is_deep: bool = False
    """Only the doctor runs it. The health daemon gets the same findings as part of its other work."""


def by_rules(host: Host, **facts: Any) -> list[Trouble]:
    """Apply the doctor's rules to some of the `Facts`."""
    return troubles(Facts(node=host.node, now=host.clock.now(), **facts))


CHECKS: Final = (
    Check(
        "the VMs' run states",
        lambda host: by_rules(host, io_errors=paused_by_io_error(host.settings)),
        needs_mount=False,
        interval=REGULAR,
    ),
    Check(
        "the VMs' devices",
        lambda host: by_rules(host, device_mismatches=device_mismatches(host)),
        interval=RARE,
    ),
    Check("the VMs' configs", lambda host: by_rules(host, vm_findings=review_configs(host)), interval=RARE),
    Check(
        "the VMs' disk images", lambda host: by_rules(host, vm_findings=review_images(host)), interval=RARE
    ),
    Check("the fork server", check_fork_server, interval=REGULAR),
    Check("the VMs' requirements", review_requirements, timeout=GUEST_TIMEOUT + 5),
    Check("the template indexes", check_template_indexes, interval=RARE),
    Check("the VMs' layouts", review_layouts, interval=RARE),
    Check("the VMs' disk filters", check_filters),
    Check("the firewall", check_firewall, interval=REGULAR),
    Check("the containers", check_containers, timeout=GUEST_TIMEOUT + 5),
    Check("the containers' volumes", check_container_volumes),
    Check("backups", check_backups, interval=REGULAR),
    Check("the backup archives", check_archives, interval=REGULAR),
    Check("the repositories' records", check_repository_records, interval=QUICK),
    Check("the repositories", check_repositories, timeout=LIST_TIMEOUT + 10),
    Check("fast failover", check_fast_failover, interval=QUICK),
    Check("notifications", check_notifications, interval=QUICK),
    Check("passed-through devices", check_passthrough),
    Check("replication", check_replication, interval=QUICK),
    Check("the replicas' volumes", check_replicas, interval=REGULAR),
    Check("unused volumes", check_orphans, interval=RARE),
    Check("lost writes", check_lost_writes),
    Check("merges of /etc/pve", check_merges, needs_mount=False, interval=REGULAR),
    Check("shared settings", check_shared_settings, interval=REGULAR),
    Check("the realms", check_realms, interval=REGULAR),
    Check("the ACME certificate", check_acme, interval=REGULAR),
    Check("the served certificate", check_served_certificate, interval=REGULAR),
    Check("planned work", check_planned_work, interval=QUICK),
    Check("pending restarts", check_restarts, interval=REGULAR),
    Check("security updates", check_security_updates, timeout=APT_SECONDS + 5, interval=RARE),
    Check("Ceph", diagnose, timeout=CEPH_SECONDS, interval=REGULAR),
    Check("iSCSI paths", check_iscsi, interval=REGULAR),
    Check("volume groups and pools", check_pools, timeout=POOLS_SECONDS),
    Check("LVM", check_lvm, needs_mount=False),
    Check("the storages' space", check_space, is_deep=True),
    Check("the guests' protection", check_guests, timeout=CHECKUP_SECONDS, is_deep=True),
)
