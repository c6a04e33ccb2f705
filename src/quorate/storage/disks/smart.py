"""SMART health of ATA, NVMe and SAS disks, from smartctl's JSON output."""

from __future__ import annotations

import json
import time
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.storage.disks.devices import Device
from quorate.storage.names import StorageError
from quorate.storage.tools import run_tool

TIMEOUT: Final = 20.0
"""Seconds; a sleeping disk needs about half of that to spin up."""
MAX_PARALLEL: Final = 16
FAILED: Final = "FAILED"
UNKNOWN: Final = "UNKNOWN"

_EXIT_CODES: Final = range(256)
"""A bit mask that also describes the disk's condition."""
_CANNOT_OPEN: Final = 0b11
_LIFE_LEFT: Final = (
    "Media_Wearout_Indicator",
    "SSD_Life_Left",
    "Percent_Lifetime_Remain",
    "Percent_Life_Remaining",
    "Remaining_Lifetime_Perc",
    "Perc_Rated_Life_Remain",
    "Wear_Leveling_Count",
)
"""ATA attributes whose normalized value counts down from 100. By name: vendors reuse the IDs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Smart:
    """``health``: PASSED (SAS: OK), FAILED or UNKNOWN. ``life_left``: percent of an SSD's rated endurance.

    ``attributes``: an ATA disk's, as the API returns them. ``text``: smartctl's report.
    """

    health: str = UNKNOWN
    life_left: int | None = None
    attributes: tuple[Mapping[str, object], ...] = ()
    text: str = ""


def read_smart(device: Device, *, timeout: float = TIMEOUT, wake: bool = True) -> Smart:
    """Query a disk. Without ``wake``, a sleeping disk is left alone. Raises StorageError."""
    what = f"unable to read the SMART data of '{device.path}'"
    options = [] if wake else ["--nocheck=standby"]
    argv = ["smartctl", "--json=o", "--health", "--attributes", *options, device.path]
    return parse_smart(run_tool(argv, what, timeout=timeout, accept=_EXIT_CODES).stdout, what)


def read_all(devices: Iterable[Device], timeout: float) -> dict[str, Smart | StorageError]:
    """Query the disks that can have SMART, in parallel and within ``timeout`` in all; results are by path."""
    deadline = time.monotonic() + timeout

    def query(device: Device) -> tuple[str, Smart | StorageError]:
        try:
            return device.path, read_smart(device, timeout=deadline - time.monotonic(), wake=False)
        except StorageError as err:
            return device.path, err

    with ThreadPoolExecutor(MAX_PARALLEL) as pool:
        return dict(pool.map(query, filter(can_have_smart, devices)))


def can_have_smart(device: Device) -> bool:
    return device.is_disk and device.kernel_name.startswith(("sd", "nvme")) and device.transport != "iscsi"


def parse_smart(text: str, what: str) -> Smart:
    """Parse smartctl's output. Raises StorageError if smartctl could not query the disk."""
    try:
        report = json.loads(text)
        run = report["smartctl"]
        passed = report.get("smart_status", {}).get("passed")
        if passed is None and run["exit_status"] & _CANNOT_OPEN:
            messages = "; ".join(message["string"] for message in run.get("messages", ()))
            raise StorageError(f"{what}: {messages or 'the device does not support SMART'}")
        rows = report.get("ata_smart_attributes", {}).get("table", ())
        healthy = "OK" if report.get("device", {}).get("protocol") == "SCSI" else "PASSED"
        return Smart(
            health=UNKNOWN if passed is None else healthy if passed else FAILED,
            life_left=_life_left(report, {row["name"]: row["value"] for row in rows if "value" in row}),
            attributes=tuple(map(_attribute, rows)),
            text="\n".join(run.get("output", ())).split("SMART DATA SECTION ===\n", 1)[-1].strip(),
        )
    except (ValueError, KeyError, TypeError, AttributeError) as err:
        raise StorageError(f"{what}: invalid output of 'smartctl': {text[:60]!r}") from err


def _life_left(report: Mapping[str, Any], values: Mapping[str, int]) -> int | None:
    nvme = report.get("nvme_smart_health_information_log", {})
    used = nvme.get("percentage_used", report.get("scsi_percentage_used_endurance_indicator"))
    if used is not None:
        return max(0, 100 - int(used))
    return next((min(100, values[name]) for name in _LIFE_LEFT if name in values), None)


def _attribute(row: Mapping[str, Any]) -> dict[str, object]:
    attribute = {
        "id": str(row["id"]),
        "name": row["name"],
        "value": row.get("value"),
        "worst": row.get("worst"),
        "threshold": row.get("thresh"),
        "raw": row["raw"]["string"],
        "flags": row["flags"]["string"].strip(),
        "fail": {"now": "NOW", "past": "Past"}.get(row.get("when_failed", ""), "-"),
    }
    return {key: value for key, value in attribute.items() if value is not None}
