"""Bulk actions reach the guests of other nodes, with the caller's privileges."""

import json

import pytest

from lab import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

REQUEST = """
import json, ssl, sys, urllib.request
method, path, token, body = sys.argv[1:]
headers = {"Authorization": f"PVEAPIToken={token}", "Content-Type": "application/json"}
request = urllib.request.Request(f"https://n1:8006/api2/json{path}", body.encode() or None, headers)
request.method = method
print(urllib.request.urlopen(request, context=ssl._create_unverified_context()).read().decode())
"""


def test_token_starts_suspends_migrates_and_stops_guests_of_two_nodes(new_cluster, allow_warnings):
    allow_warnings(r"end task UPID:\S*:(suspendall|qmshutdown|bulk-shutdown|stopall):")
    n1, n2 = new_cluster(nodes=2, token=None).nodes

    def sh(node, script):
        return node.run(["sh", "-ec", script], timeout=180).stdout

    for node, vmid, order in ((n1, 100, 2), (n2, 101, 1)):
        sh(node, f"qm create {vmid} --memory 32 --kvm 0 --cpu qemu64 --vga none --startup order={order}")
    secret = json.loads(sh(n1, "pveum user token add root@pam bulk --output-format json"))["value"]
    grant = "pveum acl modify {} --tokens 'root@pam!bulk' --roles {}".format
    sh(n1, grant("/vms", "PVEVMAdmin"))

    def api(method, path, **body):
        arguments = [method, path, f"root@pam!bulk={secret}", json.dumps(body) if body else ""]
        return json.loads(n1.run(["/opt/quorate/.venv/bin/python", "-c", REQUEST, *arguments]).stdout)["data"]

    def log(upid):
        task = f"/nodes/{upid.split(':')[1]}/tasks/{upid}"
        wait_for(
            lambda: api("GET", f"{task}/status")["status"] == "stopped", timeout=240, period=2, what=upid
        )
        return "\n".join(line["t"] for line in api("GET", f"{task}/log"))

    both = [100, 101]
    text = log(api("POST", "/cluster/bulk-action/guest/start", vms=both))
    assert text.endswith("TASK OK")
    assert text.index("qmstart:101:root@pam!bulk") < text.index("Starting VM 100")

    assert "Datastore.AllocateSpace" in log(api("POST", "/nodes/n2/suspendall", vms="101"))
    assert "running" in sh(n2, "qm status 101")
    sh(n1, grant("/storage", "PVEDatastoreUser"))
    assert log(api("POST", "/nodes/n2/suspendall", vms="101")).endswith("TASK OK")
    assert "lock: suspended" in sh(n2, "qm config 101")
    assert "VM 100: nothing to do" in log(api("POST", "/cluster/bulk-action/guest/start", vms=both))

    moved = api("POST", "/cluster/bulk-action/guest/migrate", vms=both, target="n1", online=True)
    assert log(moved).endswith("TASK OK")
    assert log(api("POST", "/cluster/bulk-action/guest/suspend", vms=[101])).endswith("TASK OK")
    assert api("GET", "/nodes/n1/qemu/101/status/current")["qmpstatus"] == "paused"
    shutdown = ("POST", "/cluster/bulk-action/guest/shutdown")
    assert "TASK ERROR: shutdown failed for" in log(api(*shutdown, vms=both, timeout=1))
    assert sh(n1, "qm list").count("stopped") == 0
    text = log(api(*shutdown, vms=[100], timeout=1, **{"force-stop": True}))
    assert "WARN: VM 100: VM still running" in text
    assert "TASK WARNINGS" in text
    text = log(api("POST", "/nodes/n1/stopall", vms="101", timeout=0, **{"force-stop": True}))
    assert "WARN: VM 101: the timeout is 0" in text
    assert "TASK WARNINGS" in text
    assert sh(n1, "qm list").count("stopped") == 2
