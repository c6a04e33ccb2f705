"""Performs steps on a lab, and has the result of each judged."""

import itertools
import re
import shlex
import threading
import time
from collections import Counter, defaultdict
from contextlib import contextmanager, nullcontext, suppress
from functools import partial

from lab import LabError, WaitTimeoutError, wait_for
from lab.cluster import wait_writable
from quorate.guests.core.config.sizes import parse_size
from tests.lab.ceph.support_ceph import wait_clean, wait_until
from tests.lifetime import site, standbys
from tests.lifetime.bystanders import Bystanders
from tests.lifetime.identities import Identities
from tests.lifetime.model import ViolationError, Write
from tests.lifetime.outages import Outages
from tests.lifetime.site_operations import OPERATIONS
from tests.lifetime.steps import Played
from tests.lifetime.verdicts import Verdicts
from tests.lifetime.view import AWAY, Seen, View, sid_of
from tests.lifetime.world import NODES, World

FAULTS = ("power-cut", "isolate", "shutdown", "return", "restart", "maintenance", "fill", "free")
FAULTS += ("copy", "mark", "unmark", "drain", "undrain", "update", "outage", "blackout", *standbys.STEPS)
KEEPS_VOLUMES = ("write", "start", "stop", "snapshot", "backup", "replicate", "copy", "mark", "manage")
"""Steps after which every replica is still the same volume."""
MOVES = ("migrate", "restart-migrate")
LATE_SECONDS = 45
"""Enough for HA to use up a guest's restart and relocation, if it does not wait for the storage."""
FENCE_SECONDS = 20
SETTLE_SECONDS = 300
"""Twice a failover with the long timers, which a node has while it runs a guest on shared storage."""


class Player:
    def __init__(self, lab, log, setup=None):
        """``log``: a file for every command and its output."""
        self.lab, self.log = lab, log
        self.world = World(site.STORAGES[setup or lab.hardware.kernel], has_site=len(lab.nodes) > len(NODES))
        self.bystanders = Bystanders(lab, self.world.storages)
        self.played, self.findings, self.durations = [], [], {}
        self.succeeded, self.failed = Counter(), Counter()
        self._serials = itertools.count(1)
        self._failed_at, self._recovery_reports = {}, defaultdict(str)
        self._identities = Identities()
        self._verdicts = Verdicts(self)
        self._outages = Outages(self)
        self._standbys = standbys.Standbys(self)
        self.settle()

    def play(self, step):
        """Return the command's last line if it failed, else None."""
        nodes = {vmid: {seen.node, seen.job.get("target")} for vmid, seen in self.world.view.guests.items()}
        self.played.append(Played(step, nodes))
        print(f"{time.strftime('%T')} == {step}", file=self.log, flush=True)
        before, error, may = self.world.view, None, ""
        self.world.outage = None
        if step.outage and self.world.down:
            return f"skipped: {self.world.down} is down"
        if step.name not in KEEPS_VOLUMES or step.interrupt:
            self.bystanders.release_unheld_marks()
        if step.name in FAULTS:
            self._inject(step)
        elif step.name != "create" and not self.world.guests.keys() & step.guests[:1]:
            return "skipped: no such guest"
        elif step.name == "write":
            return self._write(*step.args)
        elif obstacle := self._obstacle(step):
            return f"skipped: {obstacle}"
        else:
            error, may = self._operate(step)
            is_unchanged = before.guests.get(step.args[0]) == self.world.view.guests.get(step.args[0])
            is_refused = bool(error and is_unchanged and not (step.interrupt or self.world.full))
            self.played[-1] = Played(step, nodes, is_refused, self.world.down * (step.interrupt == "power"))
        (self.failed if error else self.succeeded)[step.name] += 1
        for vmid in list(self.world.guests):
            with self.judging(vmid):
                last = before.guests.get(vmid)
                was_down = bool(last and last.node == before.down) or step.name == "blackout"
                self.world.judge(vmid, last, may * (vmid in step.guests) + " stop" * was_down)
        self.read_disks()
        if self.world.has_site:
            self._standbys.check(before, step)
        for each in self.bystanders.missing(self.nodes_up()):
            self.report("", ViolationError(5, f"{each.name} on {each.node} is gone"))
        for vmid, violation in self._identities.violations(self.world.view.identities()):
            self.report(vmid, violation, is_usable=True)
        if step.outage:
            self._verdicts.restart_clocks()
        self._verdicts.check_findings()
        return error

    def nodes_up(self):
        return [*self.world.view.online, *[AWAY] * self.world.is_up(AWAY)]

    def _obstacle(self, step):
        """Return why a replayed step cannot be played now, if it cannot."""
        if (seen := self.world.view.guests.get(step.args[0])) is None:
            return ""
        is_at_standby = OPERATIONS[step.name].is_at_standby
        if (is_at_standby or step.interrupt == "peer") and not seen.standby:
            return "it has no standby"
        node = seen.standby.node if is_at_standby else seen.node
        return f"{node} is down" * (not self.world.is_up(node) and (is_at_standby or node == AWAY))

    def _inject(self, step):
        if step.name in standbys.STEPS:
            self._standbys.play(step)
            self.settle()
        elif step.outage:
            with self._outages.during(*step.outage):
                pass
        elif step.name in ("power-cut", "isolate"):
            fault = self.isolate if step.name == "isolate" else self._power_cut
            self._verdicts.fail_node(step.args[0], partial(fault, *step.args))
        else:
            getattr(self, f"_{step.name}")(*step.args)
            self.settle()

    @contextmanager
    def judging(self, vmid):
        try:
            yield
        except ViolationError as violation:
            self.report(vmid, violation)

    def report(self, vmid, violation, *, is_usable=False):
        """Record a violation. Go on without the guest, unless it and its model are still usable."""
        if vmid in self.world.abandoned or (vmid, str(violation)) in [each[:2] for each in self.findings]:
            return
        self.findings.append((vmid, str(violation), list(self.played)))
        print(f"VIOLATION {vmid} {violation}\n{self.world.view.guests.get(vmid)}", file=self.log, flush=True)
        if vmid and not is_usable:
            self.world.abandoned.add(vmid)
            self.world.guests.pop(vmid, None)

    def run(self, node, script):
        done = site.sh(self.lab.node(node), script, check=False)
        print(f"{node}# {script}\n{done.stdout}", end="", file=self.log, flush=True)
        return done

    def look(self):
        reports = {}
        for node in site.first_site(self.lab):
            with suppress(*[LabError] * (node.name == self.world.down)):
                reports[node.name] = site.ask(node, "look")
        if self.world.is_site_off:
            away = {**self.world.view.away_report, "processes": {}, "pids": {}, "tasks": []}
        else:
            away = site.ask(self.lab.node(AWAY), "look") if self.world.has_site else None
        return View(reports, self.world.down, away)

    def observe(self):
        """Return a new view, after checking the rules that hold at every moment."""
        view = self.look()
        for vmid, nodes in view.running_twice(self.world.forced).items():
            # The nodes are asked in turn, and a migration can end in between
            if vmid in self.look().running_twice(self.world.forced):
                self.report(vmid, ViolationError(3, f"it runs on {' and '.join(nodes)}"))
        self._outages.watch(view)
        return view

    def isolate(self, node):
        self._fail(node)
        self.world.is_off = False
        self.lab.cut(node)

    def settle(self):
        """Wait until no task runs and HA has done what it can. Raises LabError if the cluster is stuck."""
        world, waiting, were_idle = self.world, [], set()
        if "ceph" in world.storages and world.down:  # until the others take over, every write waits
            node = next(each for each in self.lab.nodes if each.name != world.down)
            wait_until(node, "Ceph to notice", lambda: _is_ceph_serving(node))

        def is_settled():
            world.view = self.observe()
            # On slow nodes, scheduled runs of several guests overlap without end
            pending = list(world.view.unsettled(world.abandoned))
            if world.has_site:
                moving = world.view.unsettled_sites(world.is_up, world.has_contact)
                pending += [(vmid, text) for vmid, text in moving if vmid not in world.abandoned]
            were_idle.update(set(world.view.guests) - {vmid for vmid, _ in pending})
            waiting[:] = [
                (vmid, text) for vmid, text in pending if not (":transfer:" in text and vmid in were_idle)
            ]
            return not waiting

        deadline = time.monotonic() + SETTLE_SECONDS * self.lab.nodes[0].slowness
        while not is_settled() and time.monotonic() < deadline:
            time.sleep(max(2, self.lab.nodes[0].slowness / 4))  # a look takes CPU time from the work
        for vmid, text in waiting:
            if vmid not in world.guests and vmid not in world.abandoned:
                raise LabError(f"The cluster does not settle: {text}")
            self.report(vmid, ViolationError(4, f"it does not settle: {text}"))

    def read_disks(self):
        """Judge the disks of the running guests; return the IDs of those that could be read."""
        world, read = self.world, set()
        running = [world.view.guests[vmid] for vmid in world.guests if vmid not in world.doomed]
        for node in self.nodes_up():
            vmids = [seen.vmid for seen in running if seen.node == node and seen.process]
            for vmid, disks in (site.ask(self.lab.node(node), "read", *vmids) if vmids else {}).items():
                read.add(vmid)
                with self.judging(vmid):
                    self._judge_disks(vmid, disks)
        return read

    def _judge_disks(self, vmid, disks):
        self.succeeded["(disks read)"] += 1
        if self.world.guests[vmid].see_disks({key: slots for key, (slots, _) in disks.items()}):
            self.succeeded["(failovers with a loss)"] += 1
            since = f"--since=@{self._failed_at[vmid]:.0f}"
            journal = "".join(node.journal("pve-ha-crm", since) for node in self.lab.nodes)
            journal += self._recovery_reports.pop(vmid, "")
            if not re.search(rf"{sid_of(vmid)}'.*(are missing|precedes the last)", journal):
                unreported = ViolationError(1, "a failover has lost writes, and HA did not report the span")
                self.report(vmid, unreported, is_usable=True)
        config = self.world.view.guests[vmid].sections[""]
        for key, (_, size) in disks.items():
            if size and (stated := re.search(r"size=(\w+)", config[key])) and size < parse_size(stated[1]):
                raise ViolationError(1, f"{key} has {size} bytes, but the config says {stated[1]}")

    def _write(self, vmid, key):
        seen, guest = self.world.view.guests[vmid], self.world.guests[vmid]
        if not self.world.is_up(seen.node) or seen.is_moving or guest.at_risk or guest.before_force:
            return
        node, serial = self.lab.node(seen.node), next(self._serials)
        if flushed_at := site.ask(node, "write", vmid, key, str(serial)):
            print(f"write {serial} on {node.name}", file=self.log, flush=True)
            guest.write(key, Write(serial, flushed_at))
        (self.succeeded if flushed_at else self.failed)["write"] += 1
        return

    def _operate(self, step):
        world, operation, (vmid, *args) = self.world, OPERATIONS[step.name], step.args
        seen = Seen(vmid, args[0], {"": {}}) if step.name == "create" else world.view.guests[vmid]
        node = world.view.online[0] if seen.node == world.down else seen.node
        node = seen.standby.node if operation.is_at_standby else node
        script = (
            operation.command(seen, *args).replace("$g", "qm" if seen.is_vm else "pct").replace("$id", vmid)
        )
        if step.name in ("takeover", "force"):
            world.takeovers[vmid] = step.name == "force" or vmid in world.forced
        with self._standbys.obeying_shutdown(seen) if step.name == "takeover" else nullcontext():
            started = time.monotonic()
            done = self._run_interrupted(node, script, step) if step.interrupt else self.run(node, script)
            sure = done.returncode == 0
            if sure and not step.interrupt:
                self.durations[step.name] = time.monotonic() - started
            if step.name == "takeover":
                self.settle()
                self._judge_move(seen, is_undisturbed=not step.interrupt)
        if step.name == "node-recover":
            self._recovery_reports[vmid] += f"{sid_of(vmid)}' {' '.join(done.stdout.split())}\n"
        if sure and step.name == "accept-loss":
            with suppress(WaitTimeoutError):  # something else may still hold it
                wait_for(lambda: self.look().guests[vmid].node != seen.node, timeout=60, period=2, what="HA")
        self.settle()
        if "Traceback" in done.stdout and "KeyboardInterrupt" not in done.stdout:
            self.report(vmid, ViolationError(4, f"'{script}' crashed: {done.stdout[-300:]}"))
        if vmid not in world.abandoned:
            operation.effect(world, seen, sure, *args)
        if step.name in ("create", "clone") and not sure:
            new = world.view.guests.get(step.guests[-1])
            if new is None or new.lock:
                world.doomed.add(step.guests[-1])
        if step.name in ("restore", "live-restore", "move") and not sure and vmid in world.view.guests:
            world.partial |= {*world.view.guests[vmid].unused.values()} - seen.volumes
        may = operation.may.replace("lock", "") if sure else operation.may
        if step.interrupt in ("kill", "power"):
            may += " lock stop"
        elif step.outage:
            may += " lock" + " move" * (step.name in MOVES) + " stop" * _restarts(step, seen)
        return None if sure else (done.stdout.strip().splitlines() or ["no output"])[-1], may

    def _judge_move(self, before, *, is_undisturbed):
        """Whether a planned move succeeds or is refused, the guest keeps running somewhere."""
        world = self.world
        after = world.view.guests.get(before.vmid)
        is_healthy = is_undisturbed and world.has_contact and not (world.down or world.full)
        if is_healthy and before.process == "running" and after and not after.process:
            violation = ViolationError(10, f"a planned move has left it stopped on {after.node}")
            self.report(before.vmid, violation, is_usable=True)

    def _run_interrupted(self, node, script, step):
        if step.outage:
            with self._outages.during(*step.outage, step.delay, step.guests * (step.name in MOVES)):
                return self.run(node, script)
        if step.interrupt in ("stop", "kill"):
            words = [*site.AGENT, "interrupt", step.interrupt, str(step.delay), step.args[0], script]
            return self.run(node, shlex.join(words))
        seen = self.world.view.guests.get(step.args[0])
        if step.interrupt == "link":
            timer = threading.Timer(step.delay, self._standbys.cut_link)
        elif step.interrupt == "peer":
            timer = threading.Timer(step.delay, self._power_cut, [seen.standby.node])
        else:
            is_elsewhere = OPERATIONS[step.name].is_at_standby
            timer = threading.Timer(step.delay, self._power_cut, [seen.node if is_elsewhere else node])
        timer.start()
        try:
            return self.run(node, script)
        finally:
            timer.join()

    def _fail(self, node, *, planned=False):
        view = self.world.view
        now = min(report["now"] for report in view.reports.values())
        for vmid in (vmid for vmid, seen in view.guests.items() if seen.node == node):
            guest = self.world.guests.get(vmid)
            if not (guest and guest.at_risk):  # else the loss of an earlier failover is still unread
                self._failed_at[vmid] = now
        self.world.fail(node, planned=planned)

    def _power_cut(self, node, late=""):
        if node == AWAY:
            self._standbys.cut_power()
            return
        if late:
            site.sh(self.lab.node(node), f"touch {site.LATE_FLAG}; sync {site.LATE_FLAG} /root")
        self._fail(node)
        self.world.is_late = bool(late)
        self.lab.node(node).power_cut()

    def _shutdown(self, name):
        self._fail(name, planned=True)
        node = self.lab.node(name)
        self.run(name, "systemctl poweroff")
        wait_for(
            lambda: not node.is_on, timeout=900, period=1, slowness=node.slowness, what=f"{name} to be off"
        )

    def _return(self, node):
        if self.lab.node(node).is_on:
            time.sleep(FENCE_SECONDS)  # a fence that has begun would hit it after its return
        site.heal(self.lab)
        self.lab.node(node).power_on()
        if self.world.is_late:
            self._bring_storages_late(self.lab.node(node))
        if "ceph" in self.world.storages:
            wait_clean(self.lab.node(node))  # or the next fault could take the only current copy
        self.world.down, self.world.is_late = "", False

    def _bring_storages_late(self, node):
        wait_writable(node)
        site.sh(node, f"sleep {LATE_SECONDS}")  # by its own clock, as HA's pauses are
        for vmid, seen in self.look().guests.items():
            was_fine = self.world.view.guests[vmid].service.get("state") != "error"
            if was_fine and seen.node == node.name and seen.service.get("state") == "error":
                self.report(vmid, ViolationError(4, "HA gave it up instead of waiting for its storage"))
        site.sh(node, f"rm {site.LATE_FLAG}; sync /root; systemctl start lab-storage")

    def _copy(self, node, volume):
        self.bystanders.copy_volume(node, volume)

    def _mark(self, node, volume):
        self.world.marked = node
        self.bystanders.add_tool_marks(node, volume)

    def _unmark(self, _node):
        self.world.marked = ""
        self.bystanders.remove_tool_marks()

    def _restart(self, node, unit):
        site.sh(self.lab.node(node), f"systemctl restart {unit}")

    def _maintenance(self, node, action):
        self.world.maintenance = node if action == "enable" else ""
        self.run(
            self.world.view.online[0],
            f"ha-manager crm-command node-maintenance {action} {node} --wait --wait-timeout 20",
        )

    def _drain(self, node):
        """A refused drain leaves no record."""
        self.run(node, f"pvecm node drain {node} --with-local-disks")
        self.world.drained = "" if self.run(node, "test -e /etc/pve/local/drain.json").returncode else node

    def _undrain(self, node):
        self.run(node, f"pvecm node undrain {node} || pvecm node undrain {node} --keep-guests")
        self.world.drained = ""

    def _update(self, name):
        """Reboot a node by a rolling update, which may refuse or pause, but never stop a guest."""
        node = self.lab.node(name)
        other = next(each for each in self.world.view.online if each != name)
        node.write_file("/etc/apt/apt.conf.d/99lifetime", 'Dir::Etc { sourcelist "-"; sourceparts "-"; };\n')
        options = f"--nodes {name} --reboot always --with-local-disks --timeout {2 * node.slowness}"
        if not self.run(other, f"pvecm upgrade start {options} --wait").returncode:
            self.succeeded["(updates completed)"] += 1
        elif "is paused" in self.run(other, "pvecm upgrade status").stdout:
            self.run(other, "pvecm upgrade abort")
        for member in site.first_site(self.lab):
            wait_writable(member)
        if not self.run(other, f"test -e /etc/pve/nodes/{name}/drain.json").returncode:
            self.report("", ViolationError(4, f"the update has left {name} drained"))

    def _blackout(self, name, how):
        """Power off all nodes, by ``pvecm shutdown`` or as a plain UPS monitor does. No write may be lost."""
        nodes, guests = site.first_site(self.lab), self.world.view.guests
        ran = {vmid for vmid, seen in guests.items() if seen.process and not seen.lock}
        if how == "cluster":
            self.run(name, f"pvecm shutdown --deadline {2 * nodes[0].slowness}m")
        for node in nodes if how == "each" else ():
            self.run(node.name, "shutdown -h +0")
        wait_for(
            lambda: not any(node.is_on for node in nodes),
            timeout=900,
            period=1,
            slowness=nodes[0].slowness,
            what="all nodes to be off",
        )
        for node in nodes:
            node.power_on(wait=False)
        for node in nodes:
            node.wait_booted()
            wait_writable(node)
        if "ceph" in self.world.storages:
            wait_clean(nodes[0])
        wait_for(
            lambda: self.run(name, "test -e /etc/pve/cluster-shutdown.json").returncode,
            timeout=2 * SETTLE_SECONDS,
            period=2,
            slowness=nodes[0].slowness,
            what="the guests to start again",
        )
        self.settle()
        for vmid, seen in self.world.view.guests.items() if how == "cluster" else ():
            if not (seen.lock or seen.requested == "started") and bool(seen.process) != (vmid in ran):
                state = "runs, but was stopped" if seen.process else "is stopped, but ran"
                self.report(vmid, ViolationError(4, f"it {state} before the shutdown of the cluster"))

    def _fill(self, node, storage):
        self.world.full = node, storage
        site.fill(self.lab.node(node), storage)

    def _free(self, node, storage):
        self.world.full = ()
        site.free(self.lab.node(node), storage)


def _restarts(step, seen):
    """Return whether the operation itself stops the guest for a moment."""
    if step.name == "backup":
        return step.args[1] == "stop"
    return step.name == "restart-migrate" or (step.name == "migrate" and not seen.is_vm)


def _is_ceph_serving(node):
    script = "ceph osd stat | grep -q ' 2 up' && timeout 20 rados -p ceph ls"
    return not site.sh(node, script, check=False).returncode
