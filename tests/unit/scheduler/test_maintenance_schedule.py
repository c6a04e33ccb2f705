"""One node maintains a repository."""

import time
from types import SimpleNamespace

from quorate.backup.restic import maintenance
from quorate.config.backup.repository import RepositoryState
from quorate.node.host import Host
from quorate.scheduler.repositories import MaintenancePlanner
from quorate.storage.backends.restic.last_contact import record_contact
from quorate.storage.backends.restic.state import write_state
from tests.unit.backup.backup_world import api as api, world as world


def test_overdue_maintenance_starts_on_only_one_node(world, monkeypatch):
    (world.mount / "storage.cfg").write_text("restic: repo\n\trepository /repo\n\tshared 1\n")
    hosts = [Host(settings=world.api.settings, node=node) for node in ("n1", "n2", "n3")]
    write_state(hosts[0].cfs, "repo", RepositoryState(address="/repo", attempted=1_600_000_000))
    record_contact(world.api.settings, "repo", "")
    due, started = [], []
    monkeypatch.setattr(maintenance, "start_maintenance", lambda repo, _: started.append(repo.host.node))
    for host in hosts:
        MaintenancePlanner(host).poll(time.time(), SimpleNamespace(spawn=lambda _, work: due.append(work)))
    for work in due:
        work()
    assert (len(due), started) == (3, ["n1"])
