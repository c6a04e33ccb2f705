"""The cluster at one moment, assembled from the nodes' reports. No I/O."""

import json
import re
from dataclasses import dataclass, field

from tests.lifetime.node_agent import DISK_KEY, is_vm, parse_config

AWAY = "n4"
"""The only node of the second site."""
_CONFIG = re.compile(r"nodes/(\w+)/(?:qemu-server|lxc)/(\d+)\.conf")


@dataclass
class Seen:
    """One guest."""

    vmid: str
    node: str
    sections: dict
    process: str = ""
    """QEMU's state or "running", or "frozen" in a pause, on its own node."""
    requested: str = ""
    """The state that HA was asked for; empty if it is not managed."""
    service: dict = field(default_factory=dict)
    job: dict = field(default_factory=dict)
    replicas: dict = field(default_factory=dict)
    """The record of each node that is announced to have a replica."""
    pid: int = 0
    """Of QEMU or init, on its own node."""
    link: dict = field(default_factory=dict)
    """Its site's record of its counterpart at the other site."""
    standby: "Seen | None" = None
    """That counterpart."""

    @property
    def role(self):
        return self.link["ownership"]["role"] if self.link else "owner"

    @property
    def is_moving(self):
        """Whether it is between the sites, and so an ordinary guest of neither."""
        link = self.link
        return bool(
            link and (self.role != "owner" or link["ownership"]["request"] or link["phase"] != "active")
        )

    @property
    def is_vm(self):
        return is_vm(self.vmid)

    @property
    def lock(self):
        return self.sections[""].get("lock", "")

    @property
    def disks(self):
        return {
            key: value.split(",")[0] for key, value in self.sections[""].items() if DISK_KEY.fullmatch(key)
        }

    @property
    def unused(self):
        return {key: value for key, value in self.sections[""].items() if key.startswith("unused")}

    @property
    def networks(self):
        return re.findall(r"bridge=(\w+)", self.sections[""].get("net0", ""))

    @property
    def snapshots(self):
        return {name: values for name, values in self.sections.items() if name and "snaptime" in values}

    @property
    def pending(self):
        values = dict(self.sections.get("PENDING") or self.sections.get("pve:pending") or {})
        return [*re.findall(r"\w+", values.pop("delete", "")), *values]

    @property
    def volumes(self):
        return {value.split(",")[0] for values in self.sections.values() for value in values.values()}


class View:
    def __init__(self, reports, down="", away=None):
        """``reports``: of the first site's nodes that are on. ``down``: the node that is off or cut off.

        ``away``: the last report of the second site. A guest that has two configs is seen at its owner.
        """
        self.reports, self.down, self.away_report = reports, down, away
        self.online = [name for name in reports if name != down]
        self._files = files = reports[self.online[0]]["files"]
        self.manager = json.loads(files.get("ha/manager_status") or "{}")
        resources, jobs = (_sections(files.get(name, "")) for name in ("ha/resources.cfg", "replication.cfg"))
        self.guests, self.away, self.orphans = {}, dict(_guests_away(away)), set()
        for path, text in sorted(files.items()):
            if found := _CONFIG.fullmatch(path):
                node, vmid = found.groups()
                records = (re.fullmatch(rf"nodes/(\w+)/replicas/{vmid}", each) for each in files)
                self.guests[vmid] = Seen(
                    vmid,
                    node,
                    parse_config(text),
                    reports.get(node, {}).get("processes", {}).get(vmid, ""),
                    resources[vmid].get("state", "started") if vmid in resources else "",
                    self.manager.get("service_status", {}).get(sid_of(vmid), {}),
                    jobs.get(f"{vmid}-0", {}),
                    {
                        each[1]: _with_confirmation(json.loads(files[each[0]]), files)
                        for each in records
                        if each and files[each[0]]
                    },
                    reports.get(node, {}).get("pids", {}).get(vmid, 0),
                    _link(files, vmid),
                )
        for vmid, there in self.away.items():
            here = self.guests.get(vmid)
            if not (here and here.link and here.link["id"] == there.link.get("id")):
                self.orphans.add(vmid)
            elif _has_precedence(there, here):
                self.guests[vmid], there.standby = there, here
            else:
                here.standby = there

    def identities(self):
        texts = {vmid: self._files.get(f"backup-status/{vmid}.origin") for vmid in self.guests}
        return {vmid: json.loads(text)["guest"] for vmid, text in texts.items() if text}

    def running_twice(self, forced=()):
        """Return the nodes of each guest that executes on several. A ``forced`` one may run at both sites."""
        nodes = {}
        away = {AWAY: self.away_report} if self.away_report else {}
        for name, report in (self.reports | away).items():
            for vmid, state in report["processes"].items():
                nodes.setdefault(vmid, []).extend(
                    [name] * (state == "running" and (name != AWAY or vmid not in forced))
                )
        return {vmid: names for vmid, names in nodes.items() if len(names) > 1}

    def stale_copies(self):
        """Return the PIDs of the frozen guests on the node that is cut off, if another node has them now."""
        report = self.reports.get(self.down, {})
        return {
            vmid: report["pids"].get(vmid)
            for vmid, state in report.get("processes", {}).items()
            if state == "frozen" and vmid in self.guests and self.guests[vmid].node not in (self.down, AWAY)
        }

    def unsettled(self, ignored=()):
        """Yield the guest's ID, if any, and a description of everything that is still in progress."""
        for name in self.online:
            if not self.reports[name]["files"]:
                yield "", f"{name} has no quorum"
            elif self.reports[name]["files"].keys() != self._files.keys():
                yield "", "the cluster's files are changing"
            for vmid, state in self.reports[name]["processes"].items():
                if state == "frozen" and vmid not in ignored:
                    yield vmid, f"it is frozen on {name}"
            for upid in self.reports[name]["tasks"]:
                if (vmid := upid.split(":")[6]) not in ignored:
                    yield vmid, f"task {upid} is running"
        members = json.loads(self._files.get(".members") or "{}").get("nodelist", {})
        if {name for name, member in members.items() if member["online"]} != set(self.online):
            yield "", f"the members are {members}"
        if self.manager.get("master_node") == self.down and any(
            seen.service for seen in self.guests.values()
        ):
            yield "", "HA has no master"
        if self._files.get("ha/crm_commands", "").strip():
            yield "", "HA has queued commands"
        for vmid, seen in self.guests.items():
            if vmid not in ignored and not self._is_settled(seen):
                yield vmid, f"HA was asked for '{seen.requested}' and has {seen.service}"

    def unsettled_sites(self, is_up, has_contact):
        """Yield as `unsettled` does. ``is_up``: whether a node is on and in its cluster."""
        if is_up(AWAY):
            yield from ((upid.split(":")[6], f"task {upid} is running") for upid in self.away_report["tasks"])
        for vmid, seen in self.guests.items():
            other = seen.standby
            if not (other and is_up(seen.node)):
                continue
            is_starting = seen.is_moving or seen.link["should_start"] or seen.link["ha_state"]
            if is_starting and seen.role == "owner" and not seen.link["ownership"]["request"]:
                yield vmid, f"its site does not put it into service: {seen.link}"
            elif has_contact and is_up(other.node):
                is_parked = other.role in ("standby", "deposed") and other.link["phase"] == "parked"
                if seen.is_moving or other.process or not is_parked:
                    yield vmid, f"the sites do not agree: {seen.link}, {other.link}, '{other.process}'"

    def _is_settled(self, seen):
        state = seen.service.get("state")
        if seen.process == "unresponsive":
            return False
        if seen.requested in ("", "ignored"):
            return state is None
        if state == "error":
            return seen.requested != "disabled" or seen.node == self.down
        is_in_maintenance = self.manager.get("node_status", {}).get(seen.node) == "maintenance"
        has_no_node = state == "recovery" and "reason" in seen.service
        if has_no_node and is_in_maintenance:  # its only node is back, but takes no guests
            return True
        if seen.node == self.down:
            is_held = state == "freeze" or has_no_node or (state == "stopped" and is_in_maintenance)
            is_held |= state != "fence" and "confirm-off" in seen.service.get("reason", "")
            return is_held or seen.requested == "disabled"
        if seen.service.get("node") != seen.node or "cmd" in seen.service:
            return False
        if seen.requested == "started":
            return state == "started" and bool(seen.process and seen.service.get("running"))
        return state == "stopped" and not seen.process


def sid_of(vmid):
    return f"{'vm' if is_vm(vmid) else 'ct'}:{vmid}"


def _guests_away(report):
    files = report["files"] if report else {}
    for path, text in sorted(files.items()):
        if found := _CONFIG.fullmatch(path):
            vmid = found[2]
            process, pid = report["processes"].get(vmid, ""), report["pids"].get(vmid, 0)
            yield vmid, Seen(vmid, AWAY, parse_config(text), process, pid=pid, link=_link(files, vmid))


def _link(files, vmid):
    return json.loads(files.get(f"sites/guests/{vmid}.json") or "{}")


def _has_precedence(one, other):
    """Return whether ``one`` owns the guest, or else has owned it last."""
    if one.role == other.role == "owner":
        return one.link["ownership"]["claim"] == other.link["ownership"]["epoch"]
    return one.role == "owner" or (one.role == "released" and other.role != "owner")


def _sections(text):
    found = re.findall(r"^\w+: *(\S+)((?:\n[ \t].*)*)", text, re.M)
    return {name: dict(re.findall(r"^\s+(\w+) ?(.*)", body, re.M)) for name, body in found}


def _with_confirmation(record, files):
    """Return a replica's record with the time at which its unchanged guest was last confirmed."""
    lists = (json.loads(text)["jobs"] for path, text in files.items() if path.endswith("/confirmed") and text)
    entries = (jobs[record["job"]] for jobs in lists if record["job"] in jobs)
    times = [time for recorded, time in entries if recorded == record["time"]]
    return {**record, "time": max([record["time"], *times])}
