"""``/nodes/{node}/doctor``: known troubles of a node and its cluster, for people and for monitoring.

An addition of ours. `pvecm doctor` calls it on its own node, also where nothing of the cluster runs.
"""

from __future__ import annotations

import time
from dataclasses import replace
from functools import partial
from typing import Final

from quorate.api.operations.cluster.config import NODE, host_of
from quorate.schema import Array, Check, Context, Integer, Object, Operation, String


def _doctor(ctx: Context, node: str, timeout: int | None = None) -> dict[str, object]:
    from quorate.base.findings import Severity
    from quorate.doctor.checks.backup import check_backups
    from quorate.doctor.checks.ceph import CEPH_SECONDS, diagnose
    from quorate.doctor.checks.container_volumes import check_container_volumes
    from quorate.doctor.checks.containers import check_containers
    from quorate.doctor.checks.disk_filters import check_filters
    from quorate.doctor.checks.firewall import check_firewall
    from quorate.doctor.checks.ha import CHECKUP_SECONDS, Checkup, check_ha
    from quorate.doctor.checks.lvm import check_lvm
    from quorate.doctor.checks.orphans import check_orphans
    from quorate.doctor.checks.passthrough import check_passthrough
    from quorate.doctor.checks.replication import check_lost_writes, check_replication
    from quorate.doctor.checks.templates import check_template_indexes
    from quorate.doctor.checks.vm_devices import device_mismatches
    from quorate.doctor.checks.vm_layouts import review_layouts
    from quorate.doctor.checks.vms import review_configs, review_images, review_requirements
    from quorate.doctor.gather import LOCAL_SECONDS, gather
    from quorate.doctor.rules import by_urgency, troubles
    from quorate.guests.qemu.run.run_state import paused_by_io_error
    from quorate.node.background_call import Look

    # Started here because `doctor` may not import `guests` or `ha`. Separately, because a storage may hang.
    seconds = timeout or LOCAL_SECONDS
    host, deadline = host_of(ctx), time.monotonic() + seconds
    reviews = {
        "the VMs' configs": Look(partial(review_configs, host)),
        "the VMs' disk images": Look(partial(review_images, host)),
    }
    ha_look, ha_deadline = Look(partial(check_ha, host)), time.monotonic() + CHECKUP_SECONDS + seconds
    ceph, ceph_deadline = Look(partial(diagnose, host)), time.monotonic() + CEPH_SECONDS
    lvm = Look(partial(check_lvm, host))
    vm_checks = {
        "the VMs' requirements": Look(partial(review_requirements, host)),
        "the template indexes": Look(partial(check_template_indexes, host)),
        "the VMs' layouts": Look(partial(review_layouts, host)),
        "the VMs' disk filters": Look(partial(check_filters, host)),
        "the firewall": Look(partial(check_firewall, host)),
        "the containers": Look(partial(check_containers, host)),
        "the containers' volumes": Look(partial(check_container_volumes, host)),
        "backups": Look(partial(check_backups, host)),
        "passed-through devices": Look(partial(check_passthrough, host)),
        "replication": Look(partial(check_replication, host)),
        "unused volumes": Look(partial(check_orphans, host)),
        "lost writes": Look(partial(check_lost_writes, host)),
    }
    mismatches = Look(partial(device_mismatches, host))
    states = Look(partial(paused_by_io_error, host.settings))
    facts, checkup = replace(gather(host, seconds), io_errors=states.result(deadline) or ()), Checkup()
    if states.failure:
        facts = replace(facts, unchecked=[*facts.unchecked, f"the VMs' run states: {states.failure}"])
    if facts.mounted:
        facts = replace(facts, device_mismatches=mismatches.result(deadline) or {})
        if mismatches.failure:
            facts = replace(facts, unchecked=[*facts.unchecked, f"the VMs' devices: {mismatches.failure}"])
        findings = [finding for review in reviews.values() for finding in review.result(deadline) or ()]
        failed = [f"{name}: {review.failure}" for name, review in reviews.items() if review.failure]
        checkup = ha_look.result(ha_deadline) or Checkup(unchecked=(f"HA: {ha_look.failure}",))
        facts = replace(
            facts, vm_findings=findings, unchecked=[*facts.unchecked, *failed, *checkup.unchecked]
        )
    ceph_troubles = (ceph.result(ceph_deadline) if facts.mounted else None) or []
    if facts.mounted and ceph.failure:
        facts = replace(facts, unchecked=[*facts.unchecked, f"Ceph: {ceph.failure}"])
    vm_troubles = []
    for name, check in vm_checks.items() if facts.mounted else ():
        vm_troubles += check.result(deadline) or []
        if check.failure:
            facts = replace(facts, unchecked=[*facts.unchecked, f"{name}: {check.failure}"])
    lvm_troubles = lvm.result(deadline) or ()
    if lvm.failure and facts.mounted:
        facts = replace(facts, unchecked=[*facts.unchecked, f"LVM: {lvm.failure}"])
    found = by_urgency([*troubles(facts), *vm_troubles, *ceph_troubles, *lvm_troubles, *checkup.troubles])
    severities = {trouble.kind.severity for trouble in found}
    return {
        "status": "error" if Severity.ERROR in severities else "warning" if severities else "ok",
        "troubles": [
            {
                "code": trouble.kind.name,
                "severity": trouble.kind.severity.value,
                "title": trouble.kind.title,
                "evidence": trouble.evidence,
                "meaning": trouble.kind.meaning,
                "commands": [*trouble.commands],
            }
            for trouble in found
        ],
        "unchecked": [*facts.unchecked],
    }


DOCTOR: Final = Operation(
    method="GET",
    path="/nodes/{node}/doctor",
    name="doctor",
    description=(
        "Find known problems of this node and its cluster, and explain them. Asks the other nodes by SSH, "
        "and changes nothing. Not available in Proxmox VE."
    ),
    handler=_doctor,
    parameters={
        "node": NODE,
        "timeout": Integer(
            description="Seconds for the checks of this node's guests, volumes and services, 8 by default.",
            minimum=1,
            maximum=90,
            optional=True,
        ),
    },
    returns=Object(
        properties={
            "status": String(description="The worst of them.", enum=("ok", "warning", "error")),
            "troubles": Array(
                description="Errors first.",
                items=Object(
                    properties={
                        "code": String(description="Name of the trouble, for programs."),
                        "severity": String(description="How bad it is.", enum=("warning", "error")),
                        "title": String(description="What it is."),
                        "evidence": String(description="What was seen."),
                        "meaning": String(description="What follows from it."),
                        "commands": Array(
                            description="What to run, in order. On another node if it begins with 'NODE# '.",
                            items=String(),
                        ),
                    }
                ),
            ),
            "unchecked": Array(description="What could not be looked at, and why.", items=String()),
        }
    ),
    permission=Check("/nodes/{node}", ("Sys.Audit",)),
    protected=True,
    proxyto_node=True,
)

OPERATIONS: Final = [DOCTOR]
