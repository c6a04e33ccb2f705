"""A cluster member with a database journal."""

from pathlib import Path

from quorate.pmxcfs.base.loop import Loop
from quorate.pmxcfs.store import sqlite as store_module
from quorate.pmxcfs.store.journal import Journal
from quorate.pmxcfs.store.persistence import Persistence
from quorate.pmxcfs.store.sqlite import Store
from quorate.pmxcfs.tree.tree import Tree
from tests.real.filesystem.store_victim import step

NOW = 1_700_000_000


class Member:
    """A database with its journal, of a process that can be killed at any moment."""

    def __init__(self, path: Path, gather: float = 1e9) -> None:
        self.store = Store(path, durable=False)
        self.tree = Tree.load(self.store.open(), NOW)
        self.loop = Loop()
        self.journal = Journal(path)
        self.kept: list[int] = []
        self.failures: list[Exception] = []
        self.persistence = Persistence(
            self.tree,
            self.store,
            self.loop,
            changed=lambda changes: None,
            failed=self.failures.append,
            journal=self.journal,
            gather=gather,
        )
        self.persistence.begin_journal()
        self.wait()

    def wait(self) -> None:
        """Until the database has everything."""
        done: list[int] = []
        self.persistence.retry(done.append)
        while not done:
            self.loop.run_once(1)
        assert done == [0]

    def change(self, times: int = 1) -> None:
        for _ in range(times):
            step(self.persistence.tree)
            self.persistence.when_kept(self.kept.append)

    def killed(self) -> None:
        """What is in memory is gone; a process that ends closes its files."""
        with self.store._condition:  # the transaction that is under way may still end
            self.store._pending.clear()
            self.store._waiting.clear()
        remove, store_module.remove_journal = store_module.remove_journal, lambda path: None
        try:
            self.store.close()
        finally:
            store_module.remove_journal = remove
        self.journal.close()
        self.loop.close()

    def stopped(self) -> None:
        self.persistence.flush_now()
        self.store.close()
        self.journal.close()
        self.loop.close()


def same(one: Tree, other: Tree) -> bool:
    return one.full_checksum() == other.full_checksum() and one.index() == other.index()
