"""Runs pveceph and Ceph's own tools on lab nodes."""

from __future__ import annotations

import json
import shlex

from lab import wait_for

TIMEOUT = 600
"""Seconds: creating a daemon takes a few on an idle machine, and minutes on a busy one."""


def run(node, command):
    """Run a command line that must succeed; return all its output."""
    done = node.run(shlex.split(command), timeout=TIMEOUT)
    return done.stdout + done.stderr


def refused(node, command, status=None):
    """Run a command line that must fail; return all its output."""
    done = node.run(shlex.split(command), timeout=TIMEOUT, check=False)
    assert done.returncode == status if status else done.returncode != 0, done
    return done.stdout + done.stderr


def query(node, command):
    """Return the result of a command of Ceph or of ours."""
    option = "--format=json" if command.startswith(("ceph", "rbd")) else "--output-format=json"
    return json.loads(node.run([*shlex.split(command), option], timeout=TIMEOUT).stdout)


def wait_until(node, what, condition):
    return wait_for(
        condition,
        timeout=TIMEOUT,
        period=2.0,
        slowness=node.slowness,
        what=what,
        seen=lambda: node.run(["ceph", "--connect-timeout=20", "status"], check=False).stdout,
    )


def wait_clean(node):
    """Wait until all placement groups have all their copies."""

    def states():
        return {state["state_name"] for state in query(node, "ceph status")["pgmap"].get("pgs_by_state", ())}

    wait_until(node, "all placement groups to be clean", lambda: states() == {"active+clean"})


def troubles(node):
    """Return what ``pvecm doctor`` reports about Ceph, as {code: evidence of all of that code}."""
    done = node.run(["pvecm", "doctor", "--output-format=json"], timeout=TIMEOUT, check=False)
    report, found = json.loads(done.stdout), {}
    assert not [text for text in report["unchecked"] if text.startswith("Ceph")], report
    assert "FILE_SYSTEM_DOWN" not in [trouble["code"] for trouble in report["troubles"]], report
    for trouble in report["troubles"]:
        if trouble["code"].startswith("CEPH_"):
            found[trouble["code"]] = found.get(trouble["code"], "") + trouble["evidence"]
    return found
