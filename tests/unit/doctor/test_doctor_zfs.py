"""What a pool's state does not show, and ZFS's cache."""

import pytest

from quorate.doctor.checks.zfs import GIB, cache_troubles, pool_troubles
from quorate.doctor.problems import Kind
from quorate.node.usage import Space, parse_memory, parse_shrinkable_arc

STATUS = """  pool: tank
 state: ONLINE
config:

\tNAME          STATE     READ WRITE CKSUM
\ttank          ONLINE       0     0     0
\t  mirror-0    ONLINE       0     0     0
\t    /dev/sda  ONLINE       0     0     {}
\t    /dev/sdb  ONLINE       0     0     0

errors: {}
"""


@pytest.mark.parametrize(
    ("checksum", "errors", "expected"),
    [
        (0, "No known data errors", []),
        (34, "No known data errors", ["/dev/sda: 34 cksum"]),
        (34, "2 data errors, use '-v' for a list", ["'tank': 2 data errors", "/dev/sda: 34 cksum"]),
    ],
)
def test_errors_of_a_pool_that_is_online(checksum, errors, expected):
    found = pool_troubles("tank", STATUS.format(checksum, errors))
    assert all(each.evidence.endswith(text) for each, text in zip(found, expected, strict=True))


def test_default_cache_limit_gets_advice_unless_it_is_small():
    (trouble,) = cache_troubles(63 * GIB, 64 * GIB)
    assert (trouble.kind, trouble.commands[0].split()[1]) == (Kind.ZFS_CACHE_UNLIMITED, str(6 * GIB))
    assert list(cache_troubles(2 * GIB, 4 * GIB)) == []


def test_cache_above_its_minimum_counts_as_available_memory():
    shrinkable = parse_shrinkable_arc("name type data\nc_min 4 102400\nsize 4 614400\n")
    memory = parse_memory("MemTotal: 1000 kB\nMemAvailable: 100 kB\nSwapTotal: 0\nSwapFree: 0\n", shrinkable)
    assert (memory.memory, memory.available) == (Space(1000 << 10, 400 << 10), 600 << 10)
