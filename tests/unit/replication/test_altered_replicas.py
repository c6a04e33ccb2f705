"""A replica that another program has changed is not called OK, and a truncated one does not start."""

import os
from dataclasses import replace

import pytest

from quorate.doctor.checks.replication import check_replicas
from quorate.guests.core.replicas.records import Replica, record_replica
from quorate.guests.core.start_probe import Probe, Survey
from quorate.storage.names import StorageError
from quorate.storage.replicas.local import open_store
from quorate.storage.replicas.record import Entry
from quorate.storage.storages import Storages
from tests.unit.replication.job_world import cluster as cluster

VOLID = "files:100/vm-100-disk-0.raw"


@pytest.mark.parametrize("is_replica", [True, False])
@pytest.mark.parametrize("size", [0, 4096, 8192])
def test_changed_image_is_reported_and_a_truncated_one_is_refused(cluster, size, is_replica):
    cluster.create(schedule="yearly")
    host = replace(cluster.host, node="n2")
    host.cfs.write("storage.cfg", b"dir: files\n\tpath /files\n\tcontent images\n")
    (image := host.settings.at("/files/images/100/vm-100-disk-0.raw")).parent.mkdir(parents=True)
    image.write_bytes(bytes(8192))
    store = open_store(host, 100, Storages(host).driver)
    with store.locked():
        store.update(store.flushed({VOLID: Entry(states={"100-0.a": ()}, written=not is_replica)}))
    record_replica(host.cfs, 100, Replica(node="n2", job="100-0", time=1, volumes=(VOLID,)))
    assert check_replicas(host) == []
    image.with_suffix(".new").write_bytes(bytes(size))
    image.with_suffix(".new").rename(image)
    assert ["another program" in each.evidence for each in check_replicas(host)] == [True] * is_replica
    for probe in (Probe(host), Survey(host)):
        if is_replica and size < 8192:
            with pytest.raises(StorageError, match="truncate -s 8192"):
                probe.volume(VOLID)
        else:
            probe.volume(VOLID)
    os.truncate(image, 8192)
    Probe(host).volume(VOLID)
