"""A removed node is locked out without any option, also if a member is off at the time."""

import pytest

from lab import wait_for
from lab.cluster import is_writable, wait_api
from lab.roots.base import ROOT_PASSWORD
from tests.lab.cluster.support_pvecm import wait_members
from tests.lab.ha.support_health import sh
from tests.lab.support_warnings import COROSYNC_CONF_CHANGE, MEMBERSHIP_CHANGE, REPLACED_KEYS, SERVICE_RESTART

SECRETS = "/etc/corosync/authkey /etc/pve/priv/pve-root-ca.key /etc/pve/nodes/n[12]/pve-ssl.key"
SSH = "ssh -o BatchMode=yes -o StrictHostKeyChecking=no root@n1 true"
CURL = "curl -sf --cacert /etc/pve/pve-root-ca.pem"


@pytest.mark.timeout(900)
def test_a_removed_node_loses_all_access_although_a_member_was_off(new_cluster, allow_warnings):
    for pattern in (COROSYNC_CONF_CHANGE, MEMBERSHIP_CHANGE, REPLACED_KEYS, SERVICE_RESTART):
        allow_warnings(pattern)
    n1, n2, n3 = new_cluster(nodes=3, token=None).nodes
    before = {*sh(n1, f"sha256sum {SECRETS}").splitlines()}
    wait_api(n1)
    ticket = n3.run(["pveum", "ticket", "root@pam"], input=f"{ROOT_PASSWORD}\n").stdout.split()[-1]
    version = f"{CURL} -b PVEAuthCookie={ticket} https://n1:8006/api2/json/version"
    sh(n3, f"{SSH} && {version}")
    sh(n3, "systemctl stop corosync")
    n2.power_off()
    wait_for(lambda: not is_writable(n1), timeout=60, what="n1 to be alone")
    sh(n1, "pvecm expected 1")
    wait_for(lambda: is_writable(n1), timeout=60, what="n1 to be writable")
    assert "n2 is offline" in n1.run(["pvecm", "delnode", "n3"], timeout=120).stderr
    sh(n3, SSH, fails=True)
    sh(n3, version, fails=True)

    n2.power_on()
    wait_members(n1, "n1", "n2")
    pending = ["test", "-e", "/etc/pve/priv/secret-renewal.json"]
    wait_for(lambda: n1.run(pending, check=False).returncode, timeout=400, period=2, what="the renewal")
    after = sh(n1, f"sha256sum {SECRETS}")
    assert (before & {*after.splitlines()}, sh(n2, f"sha256sum {SECRETS}")) == (set(), after)
    assert sh(n2, "ls /etc/corosync/authkey*").split() == ["/etc/corosync/authkey"]
    sh(n2, "systemctl restart corosync")
    wait_for(lambda: is_writable(n2), timeout=60, what="n2 to return with the new key")
    for name in ("n1", "n2"):
        sh(n1, f"{CURL} https://{name}:8006/api2/json/access/domains")
