"""Reserves huge pages on this node for a VM's memory, and returns them when it has exited.

Free pages of the kernel's pool are used first. The pool grows by what is missing, and a runtime file records
by how much, so that pages which the administrator has set aside stay in the pool.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.base.records import Record
from quorate.guests.core.errors import GuestError
from quorate.guests.core.start_check import UndecidedError
from quorate.guests.qemu.hardware.memory import Backend, hugetlbfs
from quorate.guests.qemu.run.runtime import RuntimeFiles
from quorate.node.host import Host
from quorate.node.locks import local_lock

RECORD: Final = "hugepages"
"""Suffix of the runtime file with the number of pages that each pool has grown by."""
LOCK: Final = "/var/lock/qemu-server/hugepages.lock"
MAX_COMPACTED: Final = 2
"""MiB; a running kernel can assemble pages of this size, but rarely larger ones."""
LOCK_TIMEOUT: Final = 300.0
"""Seconds; another VM holds the lock while QEMU touches all its memory."""


@contextmanager
def reserved(host: Host, vmid: int, backends: Iterable[Backend], *, keep: bool = False) -> Iterator[None]:
    """Provide the free pages that QEMU takes within the block. Raises GuestError.

    ``keep``: the pages stay in the pool after the VM has exited.
    """
    needed = _needed_pages(backends)
    if not needed:
        yield
        return
    with _pools_locked(host), ExitStack() as undo:
        before = _read_record(host, vmid)
        grown: Counter[str] = Counter()
        undo.callback(_roll_back, host, vmid, grown, before)
        try:
            for (size, node), pages in needed.items():
                _grow(host, size, node, pages, grown)
            for size in {size for size, _ in needed}:
                _mount(host, size)
            if not keep:
                _write_record(host, vmid, before + grown)
        except (OSError, CommandError) as err:
            raise GuestError(f"unable to reserve huge pages on node '{host.node}': {err}") from err
        yield
        undo.pop_all()


def check_available(host: Host, backends: Iterable[Backend]) -> None:
    """Predict `reserved`. Raises GuestError; UndecidedError if it depends on the memory's fragmentation."""
    for (size, node), pages in _needed_pages(backends).items():
        name, where = _find_pool(host, size, node)
        if (missing := pages - _available(host.settings.at(name))) <= 0:
            continue
        text = f"{where} has only {pages - missing} of the {pages} huge pages of {size} MiB that the VM needs"
        free = host.settings.at("/proc/meminfo").read_text().partition("MemAvailable:")[2].split()[0]
        if missing * size * 1024 > int(free):
            raise GuestError(f"{text}, and too little free memory for the rest")
        if size > MAX_COMPACTED:
            raise UndecidedError(
                f"{text}: reserve them with the kernel parameters 'hugepagesz={size}M hugepages=N'"
            )


def release(host: Host, vmid: int) -> None:
    """Shrink the pools by what they grew for a VM that has exited. A failure is a warning."""
    if not RuntimeFiles(host.settings, vmid).path(RECORD).exists():
        return
    try:
        with _pools_locked(host):
            _roll_back(host, vmid, _read_record(host, vmid), Counter())
    except GuestError as err:
        host.out.warning(f"the huge pages of VM {vmid} stay reserved: {err}")


def _needed_pages(backends: Iterable[Backend]) -> dict[tuple[int, int | None], int]:
    """Count pages by size and host NUMA node. None, the whole host, includes the rest and comes last."""
    bound: Counter[tuple[int, int | None]] = Counter()
    total: Counter[tuple[int, int | None]] = Counter()
    for backend in backends:
        if backend.page_size is not None:
            pages = backend.size // backend.page_size
            total[backend.page_size, None] += pages
            for node in backend.host_nodes:
                bound[backend.page_size, node] += -(-pages // len(backend.host_nodes))
    return {**bound, **total}


def _find_pool(host: Host, size: int, node: int | None) -> tuple[str, str]:
    """Return the pool's directory, and how messages name its place."""
    parent = "/sys/kernel/mm" if node is None else f"/sys/devices/system/node/node{node}"
    name = f"{parent}/hugepages/hugepages-{size * 1024}kB"
    pool = host.settings.at(name)
    where = f"node '{host.node}'" if node is None else f"NUMA node {node} of '{host.node}'"
    if not pool.is_dir():
        raise GuestError(f"{where} has no huge pages of {size} MiB: '{name}' does not exist")
    return name, where


def _grow(host: Host, size: int, node: int | None, pages: int, grown: Counter[str]) -> None:
    name, where = _find_pool(host, size, node)
    pool = host.settings.at(name)
    if (missing := pages - _available(pool)) <= 0:
        return
    before = _persistent(pool)
    try:
        (pool / "nr_hugepages").write_text(str(_count(pool, "nr") + missing))
    finally:
        grown[name] += _persistent(pool) - before
    if (available := _available(pool)) < pages:
        raise GuestError(
            f"{where} has only {available} of the {pages} huge pages of {size} MiB that the VM needs: free"
            f" memory, or reserve them at boot with the kernel parameters 'hugepagesz={size}M hugepages=N'"
        )


def _roll_back(host: Host, vmid: int, grown: Counter[str], remaining: Counter[str]) -> None:
    """Pages that another VM has taken since become surplus, which the kernel frees after their use."""
    try:
        _write_record(host, vmid, remaining)  # first: shrinking twice would take the administrator's pages
        for name, pages in (+grown).items():
            pool = host.settings.at(name)
            (pool / "nr_hugepages").write_text(str(max(0, _persistent(pool) - pages)))
    except OSError as err:
        host.out.warning(f"the huge pages of VM {vmid} stay reserved: {err}")


def _mount(host: Host, size: int) -> None:
    path = host.settings.at(hugetlbfs(size))
    if not path.is_mount():
        path.mkdir(parents=True, exist_ok=True)
        host.run(["mount", "-t", "hugetlbfs", "-o", f"pagesize={size}M,mode=0700", "hugetlbfs", str(path)])


def _available(pool: Path) -> int:
    """Free pages that no mapping has been promised; the pools of NUMA nodes do not count promises."""
    return _count(pool, "free") - (_count(pool, "resv") if (pool / "resv_hugepages").exists() else 0)


def _persistent(pool: Path) -> int:
    return _count(pool, "nr") - _count(pool, "surplus")


def _count(pool: Path, kind: str) -> int:
    return int((pool / f"{kind}_hugepages").read_text())


@contextmanager
def _pools_locked(host: Host) -> Iterator[None]:
    """Keep another start from counting the same free pages."""
    with ExitStack() as stack:
        try:
            stack.enter_context(local_lock(host, host.settings.at(LOCK), timeout=LOCK_TIMEOUT))
        except ClusterError as err:
            raise GuestError(f"another VM is still allocating huge pages: {err}") from err
        yield


def _read_record(host: Host, vmid: int) -> Counter[str]:
    return Counter(Record(RuntimeFiles(host.settings, vmid).path(RECORD), GuestError).read(dict))


def _write_record(host: Host, vmid: int, grown: Counter[str]) -> None:
    files = RuntimeFiles(host.settings, vmid)
    if +grown:
        files.write(RECORD, json.dumps(+grown))
    else:
        files.path(RECORD).unlink(missing_ok=True)
