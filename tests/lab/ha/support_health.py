"""Reads the health findings and protection answers of a lab's cluster."""

import json
from urllib.parse import urlencode

from lab import wait_for

FINDING_SECONDS = 120
"""Within which a lasting fault must become a finding."""


def sh(node, script, *, fails=False):
    done = node.run(["bash", "-ec", f"exec 2>&1; {script}"], check=False, timeout=600)
    assert bool(done.returncode) == fails, done.stdout
    return done.stdout


def findings(node):
    """Return them by code and subject. A busy machine has slow links."""
    health = json.loads(sh(node, "pvesh get /cluster/health --output-format json"))
    return {f"{f['code']} {f['subject']}": f for f in health["findings"] if f["code"] != "SLOW_LINK"}


def wait_findings(node, *keys, only=False):
    """Wait for these findings and, with ``only``, for all others to clear."""
    last = {}

    def holds():
        nonlocal last
        last = findings(node)
        return last.keys() == set(keys) if only else last.keys() >= set(keys)

    wait_for(holds, timeout=FINDING_SECONDS, period=2, what=f"the findings {keys}", seen=lambda: last)
    return last


def wait_codes(node, *codes):
    """Wait for findings with these codes, whatever their subjects."""
    wait_for(
        lambda: {each["code"] for each in findings(node).values()} >= set(codes),
        timeout=FINDING_SECONDS * node.slowness,
        period=5 * node.slowness,
        what=f"the findings {codes}",
        seen=lambda: findings(node),
    )


def protection(node, vmid):
    return json.loads(sh(node, f"pvesh get /cluster/protection/{vmid} --output-format json"))


def limited_api(node, user, **roles):
    """Return a function that calls the API as a new user: it returns the data, or the status of an error."""
    sh(node, f"pveum user add {user}")
    for role, path in roles.items():
        sh(node, f"pveum acl modify {path} --users {user} --roles {role} --propagate 0")
    secret = json.loads(sh(node, f"pveum user token add {user} test --privsep 0 --output-format json"))[
        "value"
    ]

    def api(method, path, **values):
        argv = ["curl", "-ks", "-w", "%{http_code}", "-X", method, "-d", urlencode(values)]
        argv += ["-H", f"Authorization: PVEAPIToken={user}!test={secret}", *["-G"] * (method != "POST")]
        output = node.run([*argv, f"https://n1:8006/api2/json{path}"], timeout=120).stdout
        return json.loads(output[:-3])["data"] if output.endswith("200") else int(output[-3:])

    return api
