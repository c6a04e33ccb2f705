"""The nodes' start checks of the managed guests, as status values of pmxcfs. Everything raises CfsError.

``kv/start-checks`` says until when a node's results hold. ``kv/start-checks-N`` has those of the guests whose
VMID leaves the remainder N. Each names the config that it is for, so pages need not be replaced together.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, NamedTuple

from quorate.cfs.client import Cfs
from quorate.cfs.packed import MAX_VALUE, pack, unpack
from quorate.cfs.peers import proxmox_nodes, spares_containers
from quorate.cfs.state import VERSION_KEY
from quorate.guests.core.start_check import Blocker, Purpose, StartResult

KEY: Final = "kv/start-checks"
VERSION: Final = 1
PAGES: Final = 16
"""One holds about 2,500 guests without blockers."""
PURPOSES: Final = (Purpose.RECOVERY, Purpose.MIGRATION)
_IRRELEVANT: Final = re.compile(
    rb"^(?:#|(?:tags|parent|onboot|startup|protection|unused\d+):|lock:(?! *suspended)).*"
    rb"|^\[(?!(?:pve:)?pending\]).*(?:\n(?!\[).*)*",
    re.MULTILINE | re.IGNORECASE,
)
"""Lines that change often and that no start depends on, and the sections of snapshots."""


class Checked(NamedTuple):
    """One node's results for one version of a guest's config."""

    digest: int
    results: Mapping[Purpose, StartResult]

    def to_json(self) -> list[Any]:
        return [self.digest, {purpose.value: result.to_json() for purpose, result in self.results.items()}]


class Head(NamedTuple):
    time: int
    """When the oldest result was obtained, by the node's clock."""
    lifetime: int
    refreshed: Collection[str] = ()
    """The refresh requests after which all guests were checked."""
    serial: int = 0
    """Changes with every page."""


@lru_cache(maxsize=4096)
def config_digest(content: bytes) -> int:
    """Return a checksum that a backup, snapshot or migration on shared storage does not change."""
    return zlib.crc32(b"\n".join(filter(None, _IRRELEVANT.sub(b"", content).split(b"\n"))))


def result_in(entry: Any, node: str, content: bytes, purpose: Purpose) -> StartResult:
    """Return the result in a `Checked.to_json`, if that is for this config."""
    with suppress(TypeError, LookupError, AttributeError):
        if entry[0] == config_digest(content):
            return StartResult.from_json(entry[1][purpose.value])
    return StartResult(unknown=f"{node} has not yet checked its present config")


def nodes_without_check(cfs: Cfs) -> dict[str, str]:
    """Return the nodes that have no start check, each with the reason."""
    proxmox = proxmox_nodes(cfs)
    return {
        node: f"{node} runs {'Proxmox VE' if node in proxmox else 'an older version'} and is not checked"
        for node in cfs.status_of_all(VERSION_KEY)
        if not spares_containers(cfs, node)
    }


def publish(cfs: Cfs, head: Head, guests: Mapping[int, Checked]) -> None:
    """Replace this node's results. Only what has changed is sent."""
    pages: list[dict[int, Checked]] = [{} for _ in range(PAGES)]
    for vmid in sorted(guests):
        pages[vmid % PAGES][vmid] = guests[vmid]
    values = {f"{KEY}-{number}": _pack_page(page) for number, page in enumerate(pages)}
    serial = zlib.crc32(b"".join(values.values()))
    values[KEY] = pack({"version": VERSION, **head._asdict(), "serial": serial})
    if changed := [(key, value) for key, value in values.items() if (cfs.status_get(key) or b"") != value]:
        cfs.status_set_many(changed)


class PublishedChecks:
    """What the nodes had published when this was created. Reads each page on first use."""

    def __init__(self, cfs: Cfs) -> None:
        self._cfs = cfs
        self._pages: dict[int, Mapping[str, bytes]] = {}
        self.without_check = nodes_without_check(cfs)
        self.heads: dict[str, Head] = {}
        for node, value in cfs.status_of_all(KEY).items():
            with suppress(ValueError, TypeError, LookupError):
                if (head := unpack(value))["version"] == VERSION and node not in self.without_check:
                    self.heads[node] = Head(int(head["time"]), int(head["lifetime"]), head["refreshed"])

    def is_fresh(self, node: str, now: float) -> bool:
        return node in self.heads and abs(now - self.heads[node].time) <= self.heads[node].lifetime

    def result(self, node: str, vmid: int, content: bytes, purpose: Purpose, now: float) -> StartResult:
        """Return the node's result for this config; without a fresh one, the state is ``unknown``."""
        if not self.is_fresh(node, now):
            silent = f"{node} has no recent start checks: see 'systemctl status pve-health' there"
            return StartResult(unknown=self.without_check.get(node, silent))
        if (number := vmid % PAGES) not in self._pages:
            self._pages[number] = self._cfs.status_of_all(f"{KEY}-{number}")
        page = _unpack_page(self._pages[number].get(node, b""))
        return result_in(page.get(str(vmid)), node, content, purpose)


def _pack_page(guests: Mapping[int, Checked]) -> bytes:
    """Without room for the reasons, keep the states. What still does not fit stays unknown."""
    entries = {vmid: checked.to_json() for vmid, checked in guests.items()}
    if len(value := pack(entries)) > MAX_VALUE:
        entries = {
            vmid: Checked(digest, {purpose: _brief(each) for purpose, each in results.items()}).to_json()
            for vmid, (digest, results) in guests.items()
        }
        while len(value := pack(entries)) > MAX_VALUE:
            entries = dict([*entries.items()][: len(entries) * 9 // 10])
    return value if entries else b""


def _brief(result: StartResult) -> StartResult:
    text = "for the reason, run the start with --dry-run"
    return StartResult((Blocker("", text),) if result.blockers else (), text if result.unknown else "")


@lru_cache(maxsize=16 * PAGES)
def _unpack_page(value: bytes) -> Mapping[str, Any]:
    """Nodes that are alike publish equal pages, which share one entry here."""
    with suppress(ValueError, TypeError):
        return dict(unpack(value))
    return {}
