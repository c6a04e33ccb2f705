"""Networks in a cluster whose node n2 runs release 0.5 or Proxmox VE."""

import json
from types import SimpleNamespace

import pytest

from quorate.base.errors import QuorateError
from quorate.cfs.client import Cfs
from quorate.cfs.peers import NETWORKS_FIELD
from quorate.cfs.products import VERSION_KEY
from quorate.health.checks.sdn_config import check_sdn_config
from quorate.networks import reports, survey
from quorate.networks.errors import NetworkError
from quorate.networks.model import Member
from quorate.networks.rollout import await_nodes
from quorate.schema import ApiError
from tests.support.guests.vm_api import api as api
from tests.unit.api.cluster.replacing_client import client as client

REFUSED = (ApiError, QuorateError)
PROXMOX = {"repoid": "1"}
OLDER = PROXMOX | {"quorate": "0.5.0"}
CURRENT = OLDER | {NETWORKS_FIELD: "1"}
BOTH = pytest.mark.parametrize(("version", "cause"), [(OLDER, "older version"), (PROXMOX, "Proxmox VE")])


@pytest.fixture
def n2_runs(client, monkeypatch):
    """n1 has applied every version, and n2 reports nothing."""
    status = {reports.KEY: {"n1": reports.Report(99).encode()}}
    monkeypatch.setattr(Cfs, "status_of_all", lambda _, key: status.get(key, {}))

    def ask_nodes(_host, names, _command):
        return {name: SimpleNamespace(failure="no such unit") for name in names}

    members = {"n1": Member(1, ()), "n2": Member(2, ())}
    for module in ("facts", "survey"):
        monkeypatch.setattr(f"quorate.networks.{module}.read_members", lambda _: members)
    monkeypatch.setattr("quorate.cluster.parallel_ssh.ask_nodes", ask_nodes)

    def n2_runs(version):
        status[VERSION_KEY] = {"n1": json.dumps(CURRENT).encode(), "n2": json.dumps(version).encode()}

    return n2_runs


def findings(client):
    return [each.evidence for each in check_sdn_config(client.host)]


def test_older_node_fails_only_the_changes_of_networks_that_include_it(api, client, n2_runs):
    api("POST", "/cluster/networks", name="red", nodes="n1")
    n2_runs(OLDER)
    await_nodes(client.host, 1)
    assert findings(client) == []
    n2_runs(CURRENT)
    api("POST", "/cluster/networks", name="blue")
    n2_runs(OLDER)
    await_nodes(client.host, 1, vnets=["red"])
    for vnets in (None, ["blue"]):
        with pytest.raises(NetworkError, match=r"node 'n2' cannot provide 'blue'.*older version"):
            await_nodes(client.host, 1, vnets=vnets)


@BOTH
def test_status_and_health_name_a_node_that_cannot_provide_the_network(api, client, n2_runs, version, cause):
    api("POST", "/cluster/networks", name="red")
    n2_runs(version)
    n1, n2 = api("GET", "/cluster/networks/red")["nodes"]
    assert (n1["status"], n2["status"]) == ("available", "error")
    assert cause in n2["statusmsg"]
    (finding,) = findings(client)
    assert "node 'n2' cannot provide 'red'" in finding
    n2_runs(CURRENT)
    assert findings(client) == []


def test_proxmox_node_provides_the_vnets_of_other_zones(api, client, n2_runs):
    api("POST", "/cluster/sdn/zones", zone="office", type="simple")
    api("POST", "/cluster/sdn/vnets", vnet="desks", zone="office")
    api("PUT", "/cluster/sdn")
    n2_runs(PROXMOX)
    assert findings(client) == []
    n2_runs(OLDER)
    assert "cannot provide 'desks'" in findings(client)[0]


def test_no_vnet_is_created_while_a_node_would_authorize_it_as_its_own_bridge(api, n2_runs):
    n2_runs(OLDER)
    with pytest.raises(REFUSED, match=r"'n2'.*update it first"):
        api("POST", "/cluster/networks", name="red", nodes="n1")
    api("POST", "/cluster/sdn/zones", zone="office", type="simple", nodes="n1")
    api("PUT", "/cluster/sdn")
    api("POST", "/cluster/sdn/vnets", vnet="desks", zone="office")
    with pytest.raises(REFUSED, match=r"'n2'.*update it first"):
        api("PUT", "/cluster/sdn")


def test_first_vnet_waits_for_an_offline_node_of_unknown_version(api, client):
    members = json.loads(client.host.cfs.read(".members"))

    def set_online(value):
        members["nodelist"]["n2"]["online"] = value
        client.run(f"WRITE /etc/pve/.members {json.dumps(members)}")

    set_online(0)
    with pytest.raises(REFUSED, match="'n2' is offline, and may run an older version"):
        api("POST", "/cluster/networks", name="red", nodes="n1")
    set_online(1)
    api("POST", "/cluster/networks", name="red", nodes="n1")
    set_online(0)
    api("POST", "/cluster/networks", name="blue", nodes="n1")


def test_survey_rejects_a_proxmox_node(client, n2_runs, monkeypatch):
    monkeypatch.setattr(survey, "ask_nodes", lambda *_: {})
    n2_runs(PROXMOX)
    (problem,) = survey.survey_nodes(client.host)["n2"].problems
    assert "Proxmox VE" in problem
    assert "'nodes'" in problem


def test_pool_is_refused_while_a_node_would_drop_it(api, n2_runs):
    api("POST", "/cluster/networks", name="red", nodes="n1", pool="red")
    n2_runs(PROXMOX)
    with pytest.raises(REFUSED, match="PVESDNUser on /sdn/zones/blue/blue"):
        api("POST", "/cluster/networks", name="blue", nodes="n1", pool="blue")
    with pytest.raises(REFUSED, match="'n2'"):
        api("PUT", "/cluster/networks/red", pool="blue")
    api("PUT", "/cluster/networks/red", pool="")


def test_rule_with_an_sdn_set_is_refused_while_a_node_cannot_read_it(api, n2_runs):
    rules, rule = "/cluster/firewall/rules", {"type": "in", "action": "DROP", "enable": 1}
    api("POST", "/cluster/networks", name="red", nodes="n1")
    n2_runs(PROXMOX)
    api("POST", rules, **rule, source="+sdn/red-all")
    n2_runs(OLDER)
    with pytest.raises(REFUSED, match="'n2'"):
        api("POST", rules, **rule, dest="+sdn/red-gateway")
    api("POST", rules, **rule, source="10.100.0.0/24")
    api("POST", "/cluster/sdn/vnets/red/firewall/rules", type="forward", action="DROP", source="+sdn/red-all")
