"""Runs docs/guide/replication-containers.md: HA recovers a container on a directory, and fails back."""

import pytest

from lab.guests.debian_container import ensure_busybox_template
from lab.guests.ha import FAILOVER_SECONDS
from tests.lab.containers.support_running_containers import BUSYBOX, upload_template
from tests.lab.guide import PAGES, Command, perform_and_count, read_guide
from tests.lab.ha.support_ha import NODE_FAILURE


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_container_replication_guide(laboratories, allow_warnings, record_property):
    allow_warnings(f"{NODE_FAILURE}|space of storage|200-0: got unexpected replication job error")
    guide = read_guide(PAGES / "replication-containers.md")
    for step in guide.steps:
        if isinstance(step, Command):
            step.settle = FAILOVER_SECONDS
    with laboratories.cluster(nodes=3, token=None) as lab:
        upload_template(lab.nodes[0], ensure_busybox_template(), BUSYBOX)
        perform_and_count(lab, guide, record_property)
