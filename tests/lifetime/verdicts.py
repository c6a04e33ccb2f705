"""Rule 6: a node's failure ends as predicted, and each lasting fault becomes a finding."""

import json
import re
import time

from tests.lifetime.model import ViolationError
from tests.lifetime.operations import SHARED

FINDING_SECONDS = 120


def check_prediction(answer, before, replicas, after, target_log="", master_log=""):
    """``before``, ``after``: the guest around the failure. ``replicas``: its records when the node died.

    ``target_log``: what the LRM of the predicted node has logged since. ``master_log``: the CRMs.
    """
    text = f"the prediction was '{answer['text']}'"
    if answer["state"] in ("none", "unknown"):
        raise ViolationError(6, f"HA was to run it, but {text}")
    # Ceph on the nodes stalls until it notices the failure, and HA avoids a node that has reported that
    stalled = rf"left out for service '\w+:{after.vmid}': {answer.get('target')}: .*'ceph'.* did not respond"
    is_placed = after.node == answer.get("target") or re.search(stalled, master_log)
    if answer["state"] == "ok" and not (is_placed and after.process):
        raise ViolationError(6, f"{text}, but it is {after.process or 'down'} on {after.node}")
    failed = re.search(rf"end task \S+:(?:qm|vz)start:{after.vmid}:\S+ (?!OK|WARNINGS)(.*)", target_log)
    if failed and (answer["state"] == "ok" or not re.search("is full|, but ", answer["text"])):
        raise ViolationError(6, f"{text}, but its start failed there: {failed[1]}")
    # A run that ended after the prediction may have supplied what was missing
    if answer["text"].startswith("stays down") and after.node != before.node and replicas == before.replicas:
        raise ViolationError(6, f"{text}, but it was recovered on {after.node}")
    if (
        "target" in answer
        and (record := replicas.get(answer["target"]))
        and answer.get("replica-time", 0) > record["time"]
    ):
        raise ViolationError(6, f"{text}, but its replica was older: {record}")


def lasting_faults(world):
    """Yield the subject of each present fault, and the codes of which one must report it."""
    guests = world.view.guests.values()
    if world.down:
        yield f"node/{world.down}", ("NODE_OFFLINE",)
    if world.maintenance not in ("", world.down) and any(seen.requested for seen in guests):
        yield f"node/{world.maintenance}", ("HA_MAINTENANCE",)
    if world.drained not in ("", world.down):
        yield f"node/{world.drained}", ("NODE_DRAINED",)
    if world.has_site and not world.has_contact:
        yield "cluster", ("SITE_SILENT",)
    if world.full and world.full[0] != world.down:
        yield "storage/{}/{}".format(*world.full), ("STORAGE_FULL", "THIN_POOL_FULL")
    for seen in guests:
        is_local = any(not volume.startswith(SHARED) for volume in seen.disks.values())
        lacks_replica = is_local and (
            not seen.job or "disable" in seen.job or seen.job["target"] == world.down
        )
        if seen.service.get("state") == "error":
            yield "cluster", ("HA_SERVICE_ERROR",)
        elif seen.requested == "started" and seen.node == world.down:
            yield "cluster", ("HA_SERVICE_WAITS",)
        elif seen.requested == "started" and lacks_replica:
            yield f"guest/{seen.vmid}", ("GUEST_UNPROTECTED", "FAILOVER_DEGRADED")


class Verdicts:
    def __init__(self, player):
        self._player, self._world = player, player.world
        self._is_supported = not player.run("n1", "test -e /usr/bin/pve-health").returncode  # with --source
        self._since = {}

    def fail_node(self, node, cut):
        """Call ``cut``, wait for HA, and compare the result with the answers from just before."""
        player, world = self._player, self._world
        before = {
            vmid: seen
            for vmid, seen in world.view.guests.items()
            if seen.node == node and seen.requested == "started" and vmid in world.guests
        }
        # A storage's usage is published with a delay, so the answers may not know of a full one yet
        is_checked = before and self._is_supported and not world.full
        rows = self._predictions(before) if is_checked else []
        since = f"--since=@{time.time():.0f}"
        cut()
        at_death = player.look().guests if rows else {}
        player.settle()
        master_log = "".join(each.journal("pve-ha-crm", since) for each in player.lab.nodes if rows)
        for row in rows:
            player.succeeded["(predictions)"] += 1
            try:
                vmid, target = str(row["vmid"]), row["failover"].get("target")
                log = player.lab.node(target).journal("pve-ha-lrm", since) if target else ""
                states = before[vmid], at_death[vmid].replicas, world.view.guests[vmid]
                check_prediction(row["failover"], *states, log, master_log)
            except ViolationError as violation:
                player.report(vmid, violation, is_usable=True)

    def restart_clocks(self):
        """The time of an outage does not count for findings that are still awaited."""
        self._since = {fault: since and time.monotonic() for fault, since in self._since.items()}

    def check_findings(self):
        """Never waits: that would separate the steps that are meant to meet."""
        player, now = self._player, time.monotonic()
        self._since = {fault: self._since.get(fault, now) for fault in lasting_faults(self._world)}
        if not self._is_supported or not any(self._since.values()):
            return
        findings = {
            (each["subject"], each["code"]) for each in self._ask("pvesh get /cluster/health")["findings"]
        }
        for (subject, codes), since in self._since.items():
            if since and any((subject, code) in findings for code in codes):
                self._since[subject, codes] = None
                player.succeeded["(faults reported)"] += 1
            elif since and now - since > FINDING_SECONDS * player.lab.nodes[0].slowness:
                player.report("", ViolationError(6, f"{subject} has no finding {' or '.join(codes)}"))

    def _predictions(self, vmids):
        """Wait for the start checks of a config that has just changed, or of a node that has just booted."""
        deadline = time.monotonic() + FINDING_SECONDS * self._player.lab.nodes[0].slowness
        while True:
            rows = self._ask(f"ha-manager protection {' '.join(vmids)}")
            if all(row["failover"]["state"] != "unknown" for row in rows) or time.monotonic() > deadline:
                return rows
            time.sleep(2)

    def _ask(self, command):
        return json.loads(
            self._player.run(self._world.view.online[0], f"{command} --output-format json").stdout
        )
