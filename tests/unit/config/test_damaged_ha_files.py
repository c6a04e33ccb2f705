"""Mistakes in the files that decide about fencing and failover: same behaviour or a named error."""

import pytest

from quorate.config import datacenter
from quorate.config.availability.fence import parse_fence_config
from quorate.config.availability.ha_files import parse_config
from quorate.config.replication import file_problems, load_jobs
from tests.support.damage import damaged

JOB = "local: 100-0\n\ttarget n2\n\tmax_loss 60\n"
DELETED_JOB = "local: 101-0\n\ttarget n3\n\tremove_job full\n"
FENCE = "device a fence_apc\ndevice b fence_apc\nconnect a node=n1 plug=1\nconnect b node=n1 plug=1\n"
RESOURCES = "vm: 100\n\tstate stopped\nvm: 101\n\tstate ignored\n"
RULES = "node-affinity: rule\n\tresources vm:100\n\tnodes n1,n2\n\tstrict 1\n"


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
    assert not intact.set_aside
    for text in damaged(RULES):
        config = parse_config(resources=RESOURCES, rules=text)
        assert config.rules == intact.rules or config.problems, text
        if "vm:100" in text and "vm:100" not in config.set_aside:
            assert [(rule.strict, rule.nodes.keys() <= {"n1", "n2"}) for rule in config.rules] == [
                (True, True)
            ], text


def test_damaged_separation_applies_or_is_reported_and_never_joins_the_guests():
    rule = "resource-affinity: rule\n\tresources vm:100,vm:101\n\taffinity negative\n"
    intact = parse_config(resources="vm: 100\nvm: 101\n", rules=rule)
    assert intact.rules
    for text in damaged(rule):
        config = parse_config(resources="vm: 100\nvm: 101\n", rules=text)
        assert config.rules == intact.rules or (config.problems and "vm:100" in config.set_aside), text


def test_damaged_restricted_group_applies_or_sets_its_resource_aside():
    group, resources = "group: pair\n\tnodes n1,n2\n\trestricted 1\n", "vm: 100\n\tgroup pair\n"
    intact = parse_config(resources=resources, groups=group)
    assert not intact.set_aside
    for text in damaged(group):
        config = parse_config(resources=resources, groups=text)
        assert config.groups == intact.groups or config.problems, text
        assert "vm:100" in config.set_aside or [each.restricted for each in config.groups] == [True], text


def test_damaged_datacenter_option_of_ha_applies_or_is_reported():
    options = "fencing: watchdog\nha: shutdown_policy=freeze\n"
    intact = parse_config(datacenter=options)
    for text in damaged(options):
        config = parse_config(datacenter=text)
        assert config.settings == intact.settings or config.problems or datacenter.parse(text)[1], text


def test_damaged_job_that_is_disabled_stays_so_or_is_reported():
    for text in damaged(f"{JOB}\tdisable 1\n"):
        assert [job.disable for job in load_jobs(text)] == [True] or file_problems(text), text


def test_duplicate_line_of_the_fence_file_never_drops_a_feed():
    for copy in (*FENCE.splitlines(), FENCE):
        config = parse_fence_config(FENCE + copy, ["n1", "n2"])
        assert config.blocker("n1") or {each.device for each in config.connections_of("n1")} == {"a", "b"}
