"""The part `migration`: RAM (`bench.migration_ram`) and disks (`bench.migration_disks`) on two nodes."""

from __future__ import annotations

from bench import lines, migration_disks, migration_ram
from bench.measure import Figures, Report
from lab import Lab, LabError
from lab.cluster import form_cluster
from lab.guests.checking_guest import NO_KVM, kvm_runs_guest


def migration(figures: Figures, rounds: int, report: Report, *, only: str = "") -> None:
    """Measure each group that has a line with ``only`` in its name. A failed group is listed as missing."""
    if not kvm_runs_guest():
        raise LabError(f"Cannot migrate a running guest: {NO_KVM}.")
    groups = {
        "RAM": (migration_ram.measure, [line for group in lines.MIGRATIONS.values() for line in group.all]),
        "thin disks": (migration_disks.measure_thin, [line for pair in lines.THIN.values() for line in pair]),
        "disk speed": (migration_disks.measure_speed, list(lines.MIRRORS.values())),
    }
    report("a cluster for migrations")
    with Lab(nodes=2) as lab:
        form_cluster(lab, token=None)
        migration_disks.add_storage(lab.nodes)
        for name, (measure, group) in groups.items():
            if any(only in line.name for line in group):
                try:
                    measure(figures, lab.nodes, rounds, report)
                except LabError as error:  # the other groups are worth having
                    report(f"{name} could not be measured: {error}")
                    figures.missing[name] = str(error).strip().splitlines()[0]
