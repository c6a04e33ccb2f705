"""Which of a container's volumes the patterns of excluded paths cover."""

import pytest

from quorate.backup.sources import choose_volumes

COVERING = (
    "/srv/a",
    "/srv/a/",
    "/srv",
    "/srv/*",
    "/srv/a/*",
    "/srv/a/?*",
    "/s?v/[^b]",
    r"/srv/\a",
    "a",
    "/",
    "*",
)
OTHERS = ("/a", "/srv/ab", "/sr", "/srv/a/b", "/srv/a/*.log", "*.log", "rv", "cache/*")


@pytest.mark.parametrize("pattern", [*COVERING, *OTHERS])
def test_volume_is_excluded_if_a_pattern_leaves_none_of_its_files(pattern):
    config = {"rootfs": "disks:100/x.raw", "mp0": "disks:100/y.raw,mp=/srv/a"}
    included = {each.key: each.included for each in choose_volumes("lxc", config, exclude_paths=[pattern])}
    assert included == {"rootfs": True, "mp0": pattern in OTHERS}
