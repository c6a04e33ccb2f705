"""A node's health report, as status values of pmxcfs. These need neither quorum nor a disk write.

``kv/health`` has the time and the checksums of the pages. ``kv/health-SECTION-N`` is a page.
"""

from __future__ import annotations

import time
import zlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field
from functools import lru_cache
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.cfs.client import Cfs
from quorate.cfs.packed import HEALTH_KEY, MAX_VALUE, pack, unpack
from quorate.health.monitor.findings import Finding

KEY: Final = HEALTH_KEY
REFRESH_KEY: Final = "kv/health-refresh"
VERSION: Final = 1
MAX_PAGES: Final = 256
"""Per section; a page holds several hundred entries."""
READ_ATTEMPTS: Final = 5
RETRY_SECONDS: Final = 0.02
"""Between attempts to read a report that is being replaced."""
_decoded_states: Final[dict[str, tuple[list[bytes], Mapping[int, Sequence[str]]]]] = {}
"""By node, the pages and content of the last section ``states``. It is large and rarely changes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    time: int
    online: Sequence[str]
    """The members when the guests were assessed."""
    findings: Sequence[Finding] = ()
    states: Mapping[int, Sequence[str]] = field(default_factory=dict)
    """By VMID, the states of the failover and backup answers."""
    answers: Mapping[int, Sequence[Mapping[str, Any]]] = field(default_factory=dict)
    """Those answers in full. The verdict does not need to read them."""
    refreshed: Sequence[str] = ()
    """The refresh requests after which all checks have run."""
    local_only: Sequence[int] = ()
    """The guests whose disks and backups would be lost with the node."""
    site_states: Mapping[int, str] = field(default_factory=dict)
    """The state of the third answer, for the guests that are sent to another site."""


def to_values(report: Report) -> dict[str, bytes]:
    """Return the status values by key, in the order in which to publish them. Raises ValueError."""
    sections = {
        "findings": _paginate(report.findings),
        "states": _paginate([*report.states.items()]),
        "answers": _paginate([*report.answers.items()]),
        "local": _paginate(report.local_only),
        "site": _paginate([*report.site_states.items()]),
    }
    values = {
        _key(name, number): page for name, pages in sections.items() for number, page in enumerate(pages)
    }
    head = {"version": VERSION, "time": report.time, "online": report.online, "refreshed": report.refreshed}
    checksums = {name: [*map(zlib.crc32, pages)] for name, pages in sections.items()}
    return {**values, KEY: pack({**head, "pages": checksums})}


def read_reports(cfs: Cfs, nodes: Iterable[str], *, with_answers: bool = False) -> dict[str, Report]:
    """Return the last report of each node; an unreadable one counts as missing. Raises CfsError."""
    reports = {}
    for node in sorted(nodes):
        for _ in range(READ_ATTEMPTS):
            try:
                if (head := cfs.status_get(KEY, node)) and (values := unpack(head))["version"] == VERSION:
                    reports[node] = _read(cfs, node, values, with_answers)
                break
            except (ValueError, TypeError, LookupError):
                time.sleep(RETRY_SECONDS)
    return reports


def request_refresh(cfs: Cfs) -> str:
    """Ask all nodes to run every check now, and return the request's ID, its time in ns. Raises CfsError."""
    request = str(time.time_ns())
    cfs.status_set(REFRESH_KEY, f"{request}\0".encode())
    return request


def own_refresh_request(cfs: Cfs) -> str:
    """Return the ID of this node's last request; empty if there is none. Raises CfsError."""
    return (cfs.status_get(REFRESH_KEY) or b"").rstrip(b"\0").decode()


def refresh_requests(cfs: Cfs) -> set[str]:
    """Return the ID of each node's last request. Raises CfsError."""
    return {value.rstrip(b"\0").decode() for value in cfs.status_of_all(REFRESH_KEY).values()}


def _read(cfs: Cfs, node: str, head: Mapping[str, Any], with_answers: bool) -> Report:
    def section(name: str) -> list[bytes]:
        checksums = head["pages"][name]
        pages = [cfs.status_get(_key(name, number), node) or b"" for number in range(len(checksums))]
        if [*map(zlib.crc32, pages)] != checksums:
            raise ValueError("the report is being replaced")
        return pages

    return Report(
        time=head["time"],
        online=head["online"],
        refreshed=head["refreshed"],
        findings=[Finding(*entry[: len(Finding._fields)]) for entry in _entries(section("findings"))],
        states=_states(node, section("states")),
        answers=dict(_entries(section("answers"))) if with_answers else {},
        local_only=tuple(_entries(section("local"))) if "local" in head["pages"] else (),
        site_states=dict(_entries(section("site"))) if "site" in head["pages"] else {},
    )


def _entries(pages: Iterable[bytes]) -> list[Any]:
    return [entry for page in pages for entry in unpack(page)]


def _states(node: str, pages: list[bytes]) -> Mapping[int, Sequence[str]]:
    known = _decoded_states.get(node)
    if known is None or known[0] != pages:
        known = _decoded_states[node] = pages, {vmid: _shared(*pair) for vmid, pair in _entries(pages)}
    return known[1]


@lru_cache(maxsize=64)
def _shared(*states: str) -> Sequence[str]:
    """Return one tuple for all guests with these states."""
    return states


def _paginate(entries: Sequence[object]) -> list[bytes]:
    page = pack(entries)
    if len(page) <= MAX_VALUE:
        return [page] if entries else []
    if len(entries) == 1 or len(page) > MAX_PAGES * MAX_VALUE // 2:
        raise ValueError(f"the report is too large: {len(entries)} entries take {len(page)} bytes")
    return _paginate(entries[: len(entries) // 2]) + _paginate(entries[len(entries) // 2 :])


def _key(section: str, number: int) -> str:
    return f"{KEY}-{section}-{number}"
