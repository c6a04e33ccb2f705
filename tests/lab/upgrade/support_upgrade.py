"""Follows a lab's rolling update."""

import json

from lab import wait_for
from lab.errors import LabError
from lab.guests.updates import PACKAGE
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.lab.ha.support_health import sh

RUN_SECONDS = 1500
PROVOKED = f"{NODE_FAILURE}|:(upgrade|upgradeplan|drain|drainplan|aptupgrade):|replication job error"


def read_run(node):
    done = node.run(["pvecm", "upgrade", "status", "--output-format", "json"], check=False)
    return json.loads(done.stdout or "{}").get("run", {})


def steps(run):
    return {each["node"]: each["step"] for each in run.get("nodes", ())}


def wait_run(nodes, state="done", **expected):
    """Wait until the run rests, or until its nodes are in these steps. Returns it."""
    last = {}

    def is_there():
        nonlocal last
        for node in nodes:
            if (last := read_run_if_up(node)).get("state"):
                break
        if state == "running" and expected.items() <= steps(last).items():
            return True
        return last.get("state") in ("done", "paused", "aborted")

    wait_for(is_there, timeout=RUN_SECONDS, period=2, what=f"the update to be {state}", seen=lambda: last)
    assert last["state"] == state, json.dumps(last, indent=1)
    assert expected.items() <= steps(last).items(), last
    return last


def read_run_if_up(node):
    """Only a node with a writable /etc/pve has the current record."""
    try:
        is_writable = (
            node.is_on and "w" in node.run(["stat", "-c", "%A", "/etc/pve/nodes"], check=False).stdout
        )
        return read_run(node) if is_writable else {}
    except LabError:
        return {}


def boot_ids(nodes):
    return [sh(node, "cat /proc/sys/kernel/random/boot_id") for node in nodes]


def versions(nodes, package=PACKAGE):
    query = "dpkg-query --show --showformat='${Version} ${db:Status-Status}'"
    return [sh(node, f"{query} {package}").removesuffix(" installed") for node in nodes]


def owners(node):
    guests = json.loads(sh(node, "cat /etc/pve/.vmlist")).get("ids", {})
    return {int(vmid): entry["node"] for vmid, entry in guests.items()}


def assert_no_flags(node):
    assert sh(node, "ls /etc/pve/nodes/*/drain.json 2>/dev/null || true") == ""
    wait_for(lambda: "maintenance" not in sh(node, "ha-manager status"), timeout=90, period=2, what="HA")
