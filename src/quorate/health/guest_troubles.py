"""Turns the assessments of guests into problems to report. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Container, Iterator, Mapping

from quorate.backup.advice import backup_command
from quorate.doctor.problems import Kind, Trouble
from quorate.protection.assessment import Assessment


def guest_troubles(
    guests: Mapping[int, Assessment], owners: Mapping[int, str], proxmox: Container[str], *, is_quorate: bool
) -> Iterator[Trouble]:
    """``proxmox``: the nodes that run Proxmox VE. Without quorum, an unknown failover is expected."""
    for vmid, (failover, backup) in guests.items():
        subject, node = f"guest/{vmid}", owners[vmid]
        if failover.code or (failover.state == "unknown" and failover.is_checkable and is_quorate):
            kind = Kind[failover.code] if failover.code else Kind.CHECK_FAILED
            evidence = f"guest {vmid}, if {node} dies: {failover.text}"
            protect = () if node in proxmox else (f"ha-manager protect {vmid} --dry-run",)
            yield Trouble(kind, evidence, (*protect, f"ha-manager what-if {node}"), subject)
        if backup.code:
            storage, is_volume, _ = str(backup.details.get("volid")).partition(":backup/")
            again = backup_command(vmid, storage) if is_volume else backup_command(vmid)
            commands = (f"{node}# pvenode task list --typefilter vzdump", f"{node}# {again}")
            if backup.code.startswith("RESTORE_TEST_"):
                again = f"pvesm test-restore {shlex.quote(str(backup.details.get('volid')))}"
                commands = ("pvenode task list --typefilter restoretest", again)
            yield Trouble(Kind[backup.code], f"guest {vmid}: {backup.text}", commands, subject)
