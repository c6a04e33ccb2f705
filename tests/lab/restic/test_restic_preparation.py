"""What an admin prepares for a disaster: a second repository, and the saved configuration."""

import re

import pytest

from tests.lab.ha.support_health import sh
from tests.lab.restic.support_restic import (
    FAILED_TASKS,
    PASSWORD,
    Vm,
    add_repository,
    backups,
    restic,
    restic_node,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]


@pytest.fixture(scope="module")
def node(laboratories):
    with restic_node(laboratories) as node:
        yield node


def test_copy_keeps_a_backup_that_its_source_has_deleted(node, allow_warnings):
    allow_warnings(FAILED_TASKS)
    add_repository(node, "copy", "/srv/copy")
    copy = f"RESTIC_FROM_PASSWORD={PASSWORD} {restic('/srv/copy')} copy --from-repo /srv/repo"
    (vm := Vm(node)).write_noise(0, 1)
    sh(node, f"{copy}; pvesm free {vm.back_up()}; {copy}; pvesm maintain copy")
    [volid] = backups(node, "copy")
    assert vm.restores(volid)
    sh(node, f"pvesm free {volid}; {copy}; pvesm maintain copy")
    assert not backups(node, "copy")


def test_protect_advises_a_job_for_the_configuration_until_there_is_one(node, allow_warnings):
    allow_warnings(FAILED_TASKS)
    plan = "ha-manager protect 300 --backup repo --dry-run"  # a single node is a blocker
    notes = sh(node, f"qm create 300; {plan}", fails=True)
    sh(node, re.search("'(pvesh create /cluster/backup .*)'", notes)[1])
    assert "--cluster-config" not in sh(node, plan, fails=True)
