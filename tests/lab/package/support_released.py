"""Nodes that run the last release, and their upgrade to this version."""

from contextlib import contextmanager

from bench.compare import clone_of
from lab.cluster import wait_api, wait_writable
from lab.roots.layer import DAEMONS, HA_DAEMONS, INSTALLED, ROOT, compile_sources, make_layer
from quorate import __version__
from tests.lab.ha.support_ha import run_maintainer_script

RELEASE, VERSION = "68e9791", "0.5.0"
"""The commit and version of the only release that can share a cluster with this one."""
NEW_SOURCE, NEW_LAYER = "/srv/new/src", "/srv/new/layer"
RELOADED = ("pvedaemon", "pveproxy")
"""As in debian/postinst, which restarts the other daemons and only starts pve-guests-stop."""


@contextmanager
def released_pair(laboratories, layer, *, members=2):
    """Two nodes that run the release, and can see the files of this version."""
    make_layer(layer)
    compile_sources()
    seen = {str(ROOT / "src"): NEW_SOURCE, str(layer): NEW_LAYER}
    with (
        clone_of(RELEASE) as clone,
        laboratories.cluster(nodes=2, members=members, token=None, clone=clone, seen=seen) as cluster,
    ):
        yield cluster


def upgrade(node):
    """Replace the node's programs and units, and restart its daemons as the package does.

    Installing the package takes too long for CI; test_upgrade.py does that.
    """
    if node.is_active("pve-health"):  # it loads most modules after a delay, and would mix the versions
        node.systemctl("stop", "pve-health")
    ha_daemons = [daemon for daemon in reversed(HA_DAEMONS) if node.is_active(daemon)]
    run_maintainer_script(node, "preinst", "upgrade", VERSION)
    node.run(["mount", "--bind", NEW_SOURCE, f"/{INSTALLED}/src"])
    node.run(["sh", "-c", f"tar -C {NEW_LAYER} -c --exclude=./opt . | tar -C / -x -h --no-overwrite-dir"])
    node.systemctl("daemon-reload")
    for daemon in DAEMONS:
        node.systemctl("reload-or-restart" if daemon in RELOADED else "restart", daemon)
    node.systemctl("start", "pve-guests-stop")
    for daemon in ha_daemons:
        node.run(["systemctl", "start", daemon], timeout=180)
    wait_api(node)
    wait_writable(node)
    assert version(node) == __version__
    assert node.failed_units() == []


def version(node):
    lines = node.run(["pveversion", "--verbose"]).stdout.splitlines()
    return dict(line.split(": ", 1) for line in lines)["quorate"]
