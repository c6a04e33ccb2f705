"""Outages of the whole network or of one node, and the watch over stale copies and resets."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

from lab import LabError
from lab.cluster import wait_writable
from lab.nodes.bmc import Bmc
from tests.lab.ceph.support_ceph import wait_clean
from tests.lifetime import site
from tests.lifetime.model import ViolationError
from tests.lifetime.steps import EVERYWHERE
from tests.lifetime.world import NODES, Outage

QUIET_SECONDS = 20
"""No guest is recovered sooner, and a poll could prolong a short outage."""
POLL_SECONDS = 2


class Outages:
    def __init__(self, player):
        self._player, self._world, self._lab = player, player.world, player.lab
        self._trapped = set()
        self._resets = {}
        self._moving = ()

    @contextmanager
    def during(self, where, seconds, delay=0.0, moving=()):
        """Begin an outage ``delay`` seconds into the block, and wait for its end and for HA afterwards.

        ``moving``: the guests that the block migrates. Both of their copies may resume.
        """
        player, world, lab = self._player, self._world, self._lab
        # With a BMC that can be reached, the node would be switched off, as after ``isolate``.
        bmc = None if where == EVERYWHERE else Bmc(lab.record, where)
        if bmc:
            bmc.stop()
        self._moving, since = moving, f"--since=@{time.time():.0f}"
        with ThreadPoolExecutor(1) as pool:
            outage = pool.submit(self._cut_and_heal, where, seconds, delay)
            yield
            began = outage.result()
        # After a short outage, Corosync still reports the old membership for a while
        for node in site.first_site(lab):
            wait_writable(node)
        if "ceph" in world.storages:
            wait_clean(lab.nodes[0])
        player.settle()
        self._moving = ()
        log = "".join(node.journal("pve-ha-*", since) for node in lab.nodes)
        fenced = where * (f"got agent lock for node '{where}'" in log)
        world.outage = Outage((where,) if bmc else NODES, time.monotonic() - began, fenced)
        player.succeeded["(guests resumed)"] += log.count("resuming service")
        if bmc:
            bmc.start()

    def watch(self, view):
        """Report resets and stale copies that have run, and set a trap in each new stale copy."""
        player = self._player
        for node, count in self._lab.watchdog_resets().items():
            if self._resets.get(node) != count:
                self._resets[node] = count
                player.report("", ViolationError(8, f"the watchdog has reset {node}"))
        for node, report in view.reports.items():
            for vmid in report["thawed"]:
                player.report(vmid, ViolationError(3, f"its stale copy on {node} has run again"))
        for vmid, pid in view.stale_copies().items():
            if vmid not in self._moving and (view.down, pid) not in self._trapped:
                self._trapped.add((view.down, pid))
                with suppress(LabError):  # its BMC has just switched the node off
                    player.succeeded["(stale copies)"] += site.ask(self._lab.node(view.down), "trap", vmid)

    def _cut_and_heal(self, where, seconds, delay):
        """Return the time of the cut."""
        time.sleep(delay)
        if where == EVERYWHERE:
            self._lab.split([[node] for node in NODES])
        else:
            self._player.isolate(where)
        began = time.monotonic()
        time.sleep(seconds if where == EVERYWHERE else min(seconds, QUIET_SECONDS))
        while (left := began + seconds - time.monotonic()) > 0:
            time.sleep(min(left, POLL_SECONDS))
            self._player.observe()
        site.heal(self._lab)
        self._world.down = ""
        return began
