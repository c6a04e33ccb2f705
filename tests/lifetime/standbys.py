"""Rule 10 on a lab: reads the standbys, and plays the faults and checks that concern the second site."""

import shlex
from contextlib import ExitStack, contextmanager

from lab import WaitTimeoutError, wait_for
from lab.cluster import wait_writable
from tests.lifetime import site
from tests.lifetime.model import ViolationError
from tests.lifetime.view import AWAY

STEPS = ("link", "site", "site-discard", "catch-up")
CATCH_UP_SECONDS = 240
"""A failing run is repeated within 15 s, and a stopped guest is checked every 16 s."""


class Standbys:
    def __init__(self, player):
        self._player, self._world, self._lab = player, player.world, player.lab

    def play(self, step):
        """Play one of the `STEPS`."""
        world = self._world
        match step.name, step.args:
            case "link", ("cut",):
                self.cut_link()
            case "link", ("heal",):
                self._lab.heal(AWAY)
                world.is_link_cut = False
            case "site", ("off",):
                self.cut_power()
            case "site", ("on",):
                self._lab.node(AWAY).power_on()
                wait_writable(self._lab.node(AWAY))
                world.is_site_off = False
            case "site-discard", (vmid,):
                self._player.run(AWAY, f"{'qm' if vmid < '200' else 'pct'} destroy {vmid}")
            case "catch-up", (vmid,):
                with self._player.judging(vmid):
                    self._catch_up(vmid)

    def cut_link(self):
        self._world.is_link_cut = True
        self._lab.cut(AWAY)

    def cut_power(self):
        self._world.is_site_off = True
        self._lab.node(AWAY).power_cut()

    @contextmanager
    def obeying_shutdown(self, seen):
        """The VMs ignore a shutdown request, so the agent ends QEMU when a planned move sends one."""
        with ExitStack() as stack:
            if seen.is_vm and self._world.is_up(seen.node):
                agent = self._lab.node(seen.node).start_process([*site.AGENT, "obey", seen.vmid])
                stack.enter_context(agent).stdout.readline()
                stack.callback(agent.stdin.close)
            yield

    def check(self, before, step):
        """Judge all standbys after a step. ``before``: the view before it."""
        world = self._world
        gone = before.away.keys() - world.view.away.keys()
        for vmid in gone - {*step.guests * (step.name == "site-discard")}:
            if before.away[vmid].link.get("has_copy"):
                self._player.report(vmid, ViolationError(10, "the other site has lost its config"))
        for vmid in list(world.guests):
            if vmid not in world.doomed:
                with self._player.judging(vmid):
                    self._read(vmid)
                    self._check_lost_writes(vmid)

    def _read(self, vmid):
        """Judge a guest's standby; return whether it has the guest's present state."""
        standby = self._world.view.guests[vmid].standby
        if standby is None or not self._world.is_up(standby.node):
            return False
        if not (slots := site.ask(self._lab.node(standby.node), "read_standby", vmid)):
            return False
        self._player.succeeded["(standbys read)"] += 1
        return self._world.guests[vmid].see_standby(slots)

    def _catch_up(self, vmid):
        world = self._world
        seen = world.view.guests.get(vmid)
        if vmid not in world.guests or not world.must_catch_up(seen):
            return

        def is_current():
            world.view = self._player.observe()
            return vmid not in world.guests or self._read(vmid)

        try:
            slowness = self._lab.node(AWAY).slowness
            wait_for(is_current, timeout=CATCH_UP_SECONDS, period=2, slowness=slowness, what="the standby")
        except WaitTimeoutError:
            status = self._player.run(seen.node, f"pvesr site status {vmid}").stdout
            raise ViolationError(10, f"its standby does not catch up: {shlex.quote(status)}") from None
        self._player.succeeded["(standbys caught up)"] += 1

    def _check_lost_writes(self, vmid):
        """Once a run has overwritten a deposed site's disks, other volumes there must have its writes."""
        world, guest, standby = self._world, self._world.guests[vmid], self._world.view.guests[vmid].standby
        if not (guest.unsent and standby and standby.role == "standby"):
            return
        serials, guest.unsent = guest.unsent, set()
        names = [AWAY] if standby.node == AWAY else world.view.reports
        if not all(map(world.is_up, names)) or (standby.node != AWAY and world.down):
            return
        for name in names:
            node = self._lab.node(name)
            listed = {*self._player.run(name, "pvesr lost").stdout.split(), *standby.unused.values()}
            own = [each for each in site.volumes_on(node, world.storages) if f"-{vmid}-" in each]
            serials -= set(site.ask(node, "writes_in", *listed.intersection(own)))
        if serials:
            text = f"neither 'pvesr lost' nor an unused disk has the unsent writes {sorted(serials)}"
            self._player.report(vmid, ViolationError(10, text), is_usable=True)
        else:
            self._player.succeeded["(unsent writes kept)"] += 1
