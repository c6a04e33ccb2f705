"""Merging records never changes the backups, and keeps their number of records bounded."""

from dataclasses import replace
from itertools import count
from random import Random

import pytest

from quorate.storage.backends.restic.catalog import Backup, parse_catalog
from quorate.storage.backends.restic.records import MAX_UNMERGED, batches, plan_merge, record_arguments

IDS = map(str, count())


def backup(vmid=100, day=1):
    return Backup(name=f"vzdump-qemu-{vmid}-{day}", tree=f"{vmid}/{day}", time=day * 86400, revision=1)


def data(entry):
    return {"id": next(IDS), "tree": entry.tree, "tags": ["quorate", entry.to_tag()]}


def records(entries):
    calls = (record_arguments(batch, map(Backup.to_tag, batch), "x") for batch in batches(entries))
    return [
        {"id": next(IDS), "tags": [tag[6:] for tag in call if tag.startswith("--tag=")]} for call in calls
    ]


def without(snapshots, forgotten):
    return [each for each in snapshots if each["id"] not in forgotten]


@pytest.mark.parametrize("seed", range(3))
def test_months_of_retention_and_concurrent_changes_lose_nothing(seed):
    random, snapshots, model = Random(seed), [], {}

    def change(**values):
        old = model.pop(random.choice([*model]))
        new = replace(old, revision=old.revision + 1, **values)
        model.update({} if new.deleted else {new.name: new})
        return records([new])

    for day in range(1, 100):
        for new in (backup(100, day), backup(101, day)):
            model[new.name] = new
            snapshots += [data(new), *records([new])]
        while len(model) > 30:
            snapshots += change(deleted=True)
        earlier = parse_catalog(snapshots)
        snapshots = without(snapshots, [*earlier.obsolete, *earlier.deletions])
        merge = plan_merge(earlier, parse_catalog(snapshots))
        snapshots += change(**random.choice([{"notes": str(day)}, {"protected": True}, {"deleted": True}]))
        catalog = parse_catalog(snapshots := without(snapshots + records(merge.rewrite), merge.forget))
        assert {name: replace(each, snapshot="") for name, each in catalog.backups.items()} == model
        assert len(catalog.records) <= 2 * MAX_UNMERGED + 3


@pytest.mark.parametrize("is_append_only", [False, True])
def test_record_of_version_0_4_is_replaced_once(is_append_only):
    snapshots = [data(backup()), {"id": "old", "tags": ["quorate-record", backup().to_tag()]}]
    merge = plan_merge(catalog := parse_catalog(snapshots), catalog, is_append_only=is_append_only)
    assert (len(merge.rewrite), merge.forget) == (1, [] if is_append_only else ["old"])
    catalog = parse_catalog(without(snapshots + records(merge.rewrite), merge.forget))
    assert plan_merge(catalog, catalog, is_append_only=is_append_only) == ([], [])


def test_record_goes_only_if_it_is_understood_and_two_listings_lack_its_data():
    [record] = records([backup()])
    catalog = parse_catalog([record, {"id": "later", "tags": [*record["tags"], "v2=x"]}])
    assert plan_merge(catalog, catalog).forget == [record["id"]]
    for earlier in ([], [record, data(backup())]):
        assert not plan_merge(parse_catalog(earlier), catalog).forget


def test_snapshots_own_tags_do_not_make_it_a_backup():
    catalog = parse_catalog([snapshot := data(backup())])
    assert (catalog.backups, [each.name for each in catalog.orphans]) == ({}, [backup().name])
    catalog = parse_catalog([snapshot, {"id": "1", "tags": ["quorate-record", f"failed={backup().tree}"]}])
    assert catalog.orphans == catalog.obsolete == plan_merge(catalog, catalog).forget == []


def test_deletion_counts_only_in_the_repository_that_it_was_written_to():
    deleted = replace(backup(), deleted=True, revision=2)
    source = [data(backup()), *records([backup()]), *records([deleted])]
    catalog = parse_catalog(copy := [{**each, "original": "a1"} for each in source])
    assert [*catalog.backups] == [backup().name]
    assert [*catalog.obsolete, *catalog.deletions] == [copy[-1]["id"]]
    assert not parse_catalog(copy + records([deleted])).backups
