"""Mistakes in the files that decide about fencing and failover: same behaviour or a named error."""

import pytest

from quorate.config.fence import parse_fence_config
from quorate.config.ha_files import parse_config
from quorate.config.replication import file_problems, load_jobs
from tests.support.damage import damaged

JOB = "local: 100-0\n\ttarget n2\n\tmax_loss 60\n"
DELETED_JOB = "local: 101-0\n\ttarget n3\n\tremove_job full\n"
FENCE = "device a fence_apc\ndevice b fence_apc\nconnect a node=n1 plug=1\nconnect b node=n1 plug=1\n"
RESOURCES = "vm: 100\n\tstate stopped\nvm: 101\n\tstate ignored\n"
RULES = "node-affinity: a\n\tresources vm:100\n\tnodes n1,n2\n\tstrict 1\n"


def test_damaged_replication_job_never_allows_more_loss_or_deletes_another_replica():
    intact = load_jobs(JOB + DELETED_JOB)
    for text in (*damaged(JOB + DELETED_JOB), JOB.replace("60", "1m"), f"{JOB}\nlocal: 100-0\n\ttarget n2\n"):
        jobs = load_jobs(text)
        assert jobs == intact or file_problems(text), text
        assert {(job.max_loss, job.remove_job) for job in jobs if job.guest == 100} <= {
            (0, None),
            (60, None),
        }, text


@pytest.mark.parametrize("typed", ["", "x", " ", "\n", "'"])
def test_damaged_fence_file_never_switches_only_one_of_two_feeds(typed):
    for index in range(len(FENCE)):
        text = FENCE[:index] + typed + FENCE[index + 1 :]
        config = parse_fence_config(text, ["n1", "n2"])
        assert config.blocker("n1") or len(config.connections_of("n1")) == 2, text


def test_damaged_resource_is_never_started():
    for text in (*damaged(RESOURCES), RESOURCES.replace("state", "status")):
        config = parse_config(resources=text)
        assert config.problems or config.resources == parse_config(resources=RESOURCES).resources, text
        assert all(
            each.state != "started" or sid in config.set_aside for sid, each in config.resources.items()
        ), text


def test_damaged_strict_rule_applies_or_sets_its_resource_aside():
    intact = parse_config(resources=RESOURCES, rules=RULES)
    for text in damaged(RULES):
        config = parse_config(resources=RESOURCES, rules=text)
        assert config.rules == intact.rules or "vm:100" in config.set_aside, text
