"""A large list of guests is read again only after a change."""

from quorate.cfs.list_cache import LARGE, GuestListCache
from quorate.ipc.shared import Changes


class Daemon:
    def __init__(self):
        self.counters, self.reads = Changes(1, 1, 1), 0

    def changes(self):
        return self.counters

    def read(self):
        self.reads += 1
        return dict.fromkeys(range(LARGE), self.counters)


def test_list_is_never_older_than_the_counters():
    daemon, cache = Daemon(), GuestListCache(Daemon.read)
    for _ in range(5):
        cache.get(daemon).clear()
    assert daemon.reads == 2
    for daemon.counters in (Changes(1, 1, 2), Changes(2, 1, 2)):
        assert cache.get(daemon)[0] == cache.get(daemon)[0] == daemon.counters
    assert daemon.reads == 4
