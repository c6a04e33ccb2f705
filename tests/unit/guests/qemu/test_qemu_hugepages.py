"""Huge pages on a node that cannot provide them. Plain files stand in for the kernel's pool."""

from __future__ import annotations

import pytest

from quorate.base.settings import Settings
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.hardware.memory import Backend
from quorate.guests.qemu.host import hugepages
from quorate.guests.qemu.run.release import vms_with_records
from quorate.node.host import Host


def reserve(root, backend):
    with hugepages.reserved(Host(settings=Settings(root=root), node="n1"), 100, [backend]):
        pytest.fail("QEMU must not start")


def test_pool_that_cannot_grow_enough_is_restored(tmp_path):
    pool = tmp_path / "sys/kernel/mm/hugepages/hugepages-2048kB"
    pool.mkdir(parents=True)
    for kind, count in {"nr": 10, "free": 6, "resv": 2, "surplus": 0}.items():
        (pool / f"{kind}_hugepages").write_text(str(count))
    with pytest.raises(GuestError, match=r"only 4 of the 16 huge pages .* 'hugepagesz=2M hugepages=N'"):
        reserve(tmp_path, Backend(id="ram-node0", size=32, page_size=2))
    assert (pool / "nr_hugepages").read_text() == "10"
    assert vms_with_records(Settings(root=tmp_path)) == []


def test_page_size_that_the_node_lacks_is_named(tmp_path):
    with pytest.raises(GuestError, match="NUMA node 1 of 'n1' has no huge pages of 1024 MiB"):
        reserve(tmp_path, Backend(id="ram-node0", size=1024, page_size=1024, host_nodes=(1,)))


@pytest.mark.parametrize("page_size", [None, 2, 1024])
def test_backend_of_a_module_is_recovered_from_its_monitor_arguments(page_size):
    backend = Backend(id="mem-dimm0", size=1024, page_size=page_size)
    assert Backend.of(backend.item().qmp_arguments()) == backend
