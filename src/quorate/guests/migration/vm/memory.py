"""QEMU's parameters and progress reports for the transfer of a running guest's memory. Pure (guests 10.4).

A guest may dirty memory faster than the network carries it. QEMU then throttles its CPUs step by step. If
that does not help, the migration fails with that reason, and the guest continues at full speed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import field
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.base.units import render_bytes

MIB: Final = 1 << 20
UNLIMITED: Final = 16 << 30
"""Bytes per second."""
DEFAULT_DOWNTIME: Final = 0.1
MAX_DOWNTIME: Final = 2_000_000
"""Milliseconds; QEMU refuses more."""
CHANNELS: Final = 2
"""Parallel connections. More gain nothing on two CPUs, and take CPU time from the guests."""
MIN_PARALLEL_SPEED: Final = 128 * MIB
"""Bytes a second. Lower limits use one connection: over several, QEMU 10 sends up to 15 MiB/s too much."""
MIN_PARALLEL_SPEED_QEMU_7: Final = 5 * MIB
"""QEMU 7.2 only rounds the limit up to whole packets: 512 KiB in 100 ms."""
FULL_THROTTLE: Final = 95
"""Throttle, in percent of the guest's CPU time; QEMU goes up to 99."""
PATIENCE: Final = 8
"""Passes over the memory at full throttle without progress before it is given up."""
REPORT_SECONDS: Final = 1.0
STALL_SECONDS: Final = 60.0
"""A transfer that sends nothing for this long fails."""
NEAR_SECONDS: Final = 3.0
TLS_OBJECT: Final = "migration-tls"
"""QEMU's ID for the TLS credentials."""
TLS_PRIORITY: Final = "NORMAL:-VERS-ALL:+VERS-TLS1.2:-CIPHER-ALL:+AES-128-GCM:+AES-256-GCM"
"""Not TLS 1.3: QEMU aborts long streams on a key update."""

WANTED: Final = ("auto-converge", "events", "multifd", "pause-before-switchover")


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """``speed``: bytes per second, 0 for none. ``downtime``: seconds that the guest may be paused."""

    speed: int = 0
    downtime: float = DEFAULT_DOWNTIME
    has_one_connection: bool = False


def limits(conf: Mapping[str, str], bwlimit: float | None) -> Limits:
    """``bwlimit``: KiB/s, 0 for none. The guest's own ``migrate_speed`` is MB/s."""
    speeds = [int((bwlimit or 0) * 1024), _number(conf.get("migrate_speed")) * MIB]
    return Limits(
        speed=min((speed for speed in speeds if speed > 0), default=0),
        downtime=_decimal(conf.get("migrate_downtime"), DEFAULT_DOWNTIME),
    )


def capabilities(
    source: Collection[str],
    target: Collection[str],
    *,
    with_mirrors: bool = True,
    parallel: bool = True,
    with_bitmaps: bool = False,
) -> list[dict[str, object]]:
    """Build ``migrate-set-capabilities``: all that both sides know, with the wanted ones enabled.

    Only mirrors need the source to wait before the switch-over, which adds to the downtime.
    """
    wanted = {*WANTED} - (set() if with_mirrors else {"pause-before-switchover"})
    if with_bitmaps:
        wanted.add("dirty-bitmaps")
    if not parallel:
        wanted.remove("multifd")
    return [{"capability": name, "state": name in wanted} for name in sorted({*source} & {*target})]


def parameters(limit: Limits, *, tls: str | None = None) -> dict[str, object]:
    """For ``migrate-set-parameters`` on the source. ``tls``: the name that the target's certificate has."""
    found = {
        **parameters_of_target(tls=tls is not None),
        "max-bandwidth": limit.speed or UNLIMITED,
        "downtime-limit": min(int(limit.downtime * 1000), MAX_DOWNTIME),
        "max-cpu-throttle": 99,
    }
    return found if tls is None else {**found, "tls-hostname": tls}


def parameters_of_target(*, tls: bool) -> dict[str, object]:
    """Return the parameters that both sides must agree on."""
    return {"multifd-channels": CHANNELS, "tls-creds": TLS_OBJECT if tls else ""}


@dataclass(slots=True)
class Progress:
    """Tracks ``query-migrate`` responses, to report progress and detect a failure to converge."""

    started: float
    _last: float = field(default=0.0)
    _passes: int = 0
    _hopeless: int = 0
    _least: int | None = None
    _position: tuple[object, int] | None = None
    _moved: float = 0.0

    def look(self, answer: Mapping[str, Any], now: float) -> str | None:
        """Return a progress line for the log, at most one per second."""
        ram = answer.get("ram")
        if (
            answer.get("status") != "active"
            or not isinstance(ram, Mapping)
            or now - self._last < REPORT_SECONDS
        ):
            return None
        self._last = now
        rate = float(ram.get("mbps") or 0) * 1e6 / 8
        sent, total, left = (render_bytes(ram[key]) for key in ("transferred", "total", "remaining"))
        text = (
            f"migration active, transferred {sent} of {total} VM-state, {render_bytes(rate)}/s, {left} left"
        )
        if (dirty := ram.get("dirty-pages-rate", 0) * ram.get("page-size", 4096)) > rate > 0:
            text += f", VM dirties lots of memory: {render_bytes(dirty)}/s"
        if throttle := answer.get("cpu-throttle-percentage"):
            text += f", processors slowed by {throttle}%"
        if downtime := answer.get("expected-downtime"):
            text += f", expected downtime {downtime} ms"
        return text

    def is_stalled(self, answer: Mapping[str, Any], now: float) -> bool:
        """Check whether neither the status nor the bytes sent have changed for `STALL_SECONDS`."""
        position = answer.get("status"), answer.get("ram", {}).get("transferred", 0)
        if position != self._position:
            self._position, self._moved = position, now
        return now - self._moved >= STALL_SECONDS

    def is_hopeless(self, answer: Mapping[str, Any]) -> bool:
        """Return whether many passes at full throttle have made no progress."""
        ram = answer.get("ram")
        if not isinstance(ram, Mapping) or answer.get("status") != "active":
            return False
        passes, downtime = int(ram.get("dirty-sync-count", 0)), int(answer.get("expected-downtime") or 0)
        if passes == self._passes or int(answer.get("cpu-throttle-percentage") or 0) < FULL_THROTTLE:
            return False
        self._passes = passes
        if self._least is None or downtime < self._least:
            self._least, self._hopeless = downtime, 0
        else:
            self._hopeless += 1
        return self._hopeless >= PATIENCE


def has_time(answer: Mapping[str, Any]) -> bool:
    """Whether the transfer certainly does not end within the next seconds."""
    ram = answer.get("ram")
    if answer.get("status") != "active" or not isinstance(ram, Mapping):
        return False
    rate = float(ram.get("mbps") or 0) * 1e6 / 8
    return rate > 0 and ram["remaining"] / rate > NEAR_SECONDS


def summary(answer: Mapping[str, Any], seconds: float) -> list[str]:
    """Return the log lines for the end of the transfer."""
    ram = answer["ram"]
    speed = render_bytes(ram["total"] / max(seconds, 0.001))
    downtime = f" - downtime {answer.get('downtime', 0)} ms" if answer.get("total-time") != 0 else ""
    return [
        f"average migration speed: {speed}/s{downtime}",
        f"migration completed, transferred {render_bytes(ram['transferred'])} VM-state",
    ]


def _number(text: str | None) -> int:
    return int(text) if text is not None and text.isdecimal() else 0


def _decimal(text: str | None, default: float) -> float:
    try:
        return max(0.0, float(text)) if text is not None else default
    except ValueError:
        return default
