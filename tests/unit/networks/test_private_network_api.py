"""``/cluster/networks``, with nodes that apply everything at once."""

from dataclasses import replace

import pytest

from quorate.api.operations.sdn import networks_changes
from quorate.base.errors import QuorateError
from quorate.cfs.client import Cfs
from quorate.cfs.sdn.store import SdnStore
from quorate.networks import reports
from quorate.networks.errors import NetworkError
from quorate.schema import ApiError
from tests.support.guests.vm_api import api as api
from tests.unit.api.cluster.replacing_client import client as client
from tests.unit.api.plans.planning import effects, plan

REFUSED = (ApiError, QuorateError)


pytestmark = pytest.mark.usefixtures("client")


def test_pool_users_get_only_their_network_and_lose_it_with_the_network(api, client):
    assert "change: Whoever may change the NICs in pool red may connect guests to it." in effects(
        plan(client, "POST /cluster/networks name=red&pool=red")
    )
    api("POST", "/cluster/networks", name="red", pool="red")
    api("POST", "/cluster/networks", name="blue", pool="blue")
    assert [row["name"] for row in api("GET", "/cluster/networks", "red@pve")] == ["red"]
    assert api("GET", "/cluster/networks/red", "red@pve")["subnet"] == "10.100.0.0/24"
    client.run("WRITE /etc/pve/nodes/n1/qemu-server/300.conf memory: 64\n", "PUT /pools poolid=red&vms=300")
    for nic in ("bridge=blue", "bridge=vxlan_blue", "bridge=nd_blue", "bridge=bluev1"):
        with pytest.raises(REFUSED):
            api("PUT", "/nodes/n1/qemu/300/config", "red@pve", net0=f"virtio,{nic}")
    api("PUT", "/nodes/n1/qemu/300/config", "red@pve", net0="virtio,bridge=red")
    with pytest.raises(REFUSED, match=r"used by guests \(300\)"):
        api("DELETE", "/cluster/networks/red")
    api("PUT", "/nodes/n1/qemu/300/config", delete="net0")
    assert [line.partition(":")[0] for line in effects(plan(client, "DELETE /cluster/networks/red"))] == [
        "delete",
        "revoke",
    ]
    api("DELETE", "/cluster/networks/red")
    api("POST", "/cluster/networks", name="red")
    assert api("GET", "/cluster/networks", "red@pve") == []


def test_use_of_a_network_follows_the_pools_permissions(api, client):
    def privileges(user="blue@pve"):
        path = "/sdn/zones/red/red"
        return sorted(api("GET", "/access/permissions", userid=user, path=path).get(path, ()))

    use, grant = ["SDN.Audit", "SDN.Use"], "PUT /access/acl path=/pool/red&users=blue@pve&roles="
    api("POST", "/cluster/networks", name="red", pool="red")
    assert api("GET", "/cluster/networks/red")["pool"] == "red"
    client.run(f"{grant}PVEVMUser")
    assert privileges() == []
    client.run(f"{grant}Administrator")
    assert privileges() == use
    client.run(f"{grant}Administrator&delete=1")
    assert (privileges(), privileges("red@pve")) == ([], use)
    assert effects(plan(client, "PUT /cluster/networks/red pool=blue"))[0].startswith("revoke")
    api("PUT", "/cluster/networks/red", pool="blue")
    assert (privileges(), privileges("red@pve")) == (use, [])
    client.run("PUT /access/acl path=/sdn/zones/red&users=blue@pve&roles=NoAccess")
    assert privileges() == []
    api("PUT", "/cluster/networks/red", pool="")
    assert "pool" not in api("GET", "/cluster/networks/red")


def test_later_pool_of_the_same_name_does_not_get_the_network(api, client):
    api("POST", "/cluster/networks", name="red", pool="red")
    client.run(
        "DELETE /pools/red",
        "POST /pools poolid=red",
        "PUT /access/acl path=/pool/red&users=blue@pve&roles=PVEVMAdmin",
    )
    assert api("GET", "/cluster/networks", "blue@pve") == []


def test_settings_that_open_the_nodes_need_sys_modify(api, client):
    client.run("PUT /access/acl path=/sdn&users=red@pve&roles=PVESDNAdmin")
    api("POST", "/cluster/networks", "red@pve", name="red")
    with pytest.raises(ApiError, match=r"Permissions\.Modify"):
        api("PUT", "/cluster/networks/red", "red@pve", pool="red")
    for keys in ({"allow": "10.0.0.1"}, {"forwards": "tcp:80:100:80"}):
        with pytest.raises(ApiError, match=r"Sys\.Modify"):
            api("PUT", "/cluster/networks/red", "red@pve", **keys)
    api("PUT", "/cluster/networks/red", forwards="tcp:80:10.100.0.9:80", nat=0)
    network = api("GET", "/cluster/networks/red")
    assert (network["forwards"], bool(network["nat"])) == (["tcp:80:10.100.0.9:80"], False)
    assert effects(plan(client, "PUT /cluster/networks/red nat=1")) == []


@pytest.mark.parametrize("target", ["300", "10.100.0.2"])
def test_port_forward_does_not_pass_to_the_next_guest_with_that_vmid_or_address(api, client, target):
    def inactive(**keys):
        api("PUT", "/cluster/networks/red", **keys)
        return api("GET", "/cluster/networks/red")["inactive"]

    def replace_nic(mac):
        api("PUT", "/nodes/n1/qemu/300/config", net0=f"virtio=BC:24:11:00:00:{mac},bridge=red")

    forward = f"tcp:80:{target}:80"
    api("POST", "/cluster/networks", name="red")
    client.run("WRITE /etc/pve/nodes/n1/qemu-server/300.conf memory: 64\n")
    with pytest.raises(REFUSED, match="guest 300 has no address"):
        inactive(forwards="tcp:80:300:80")
    replace_nic("01")
    assert inactive(forwards=forward) == []
    replace_nic("02")
    assert inactive(forwards=f"{forward},tcp:81:300:80") == [forward]
    assert inactive(forwards="") == inactive(forwards=forward) == []


@pytest.mark.parametrize(
    "keys",
    [
        {"subnet": "10.9.0.1/24"},
        {"subnet": "fd00::/64"},
        {"allow": "x"},
        {"forwards": "tcp:0:1:1"},
        {"nodes": "n9"},
        {"pool": "none"},
        {"name": "vmbr7"},
    ],
)
def test_refused_creation_changes_nothing(api, client, keys):
    files = client.files()
    with pytest.raises(REFUSED):
        api("POST", "/cluster/networks", **{"name": "red", **keys})
    assert client.files() == files


def test_guest_gets_no_address_of_a_node_and_no_broadcast_address(api):
    api("POST", "/cluster/networks", name="red")
    for last in (0, 223, 254, 255):
        with pytest.raises(ApiError):
            api("POST", "/cluster/sdn/vnets/red/ips", zone="red", ip=f"10.100.0.{last}")
    api("POST", "/cluster/sdn/vnets/red/ips", zone="red", ip="10.100.0.222")


def test_forward_to_the_port_of_a_service_is_refused(api, monkeypatch):
    api("POST", "/cluster/networks", name="red", forwards="tcp:80:10.100.0.9:80")
    listeners = frozenset({("tcp", 80), ("tcp", 9100)})
    surveys = {
        n: replace(each, listeners=listeners) for n, each in networks_changes.survey_nodes(None).items()
    }
    monkeypatch.setattr(networks_changes, "survey_nodes", lambda _: surveys)
    api("PUT", "/cluster/networks/red", forwards="tcp:80:10.100.0.9:80,tcp:81:10.100.0.9:80")
    with pytest.raises(REFUSED, match="listens"):
        api("PUT", "/cluster/networks/red", forwards="tcp:9100:10.100.0.9:80")
    with pytest.raises(REFUSED, match="listens"):
        api("POST", "/cluster/networks", name="blue", forwards="tcp:9100:10.100.1.9:80")


def test_access_to_a_destroyed_network_does_not_pass_to_the_next_with_its_subnet(api, client):
    api("POST", "/cluster/networks", name="red")
    api("POST", "/cluster/networks", name="blue", allow="10.100.0.0/24,10.100.0.7,10.0.0.0/8,192.0.2.1")
    assert "revoke: The access of blue to 10.100.0.7/32 is removed." in effects(
        plan(client, "DELETE /cluster/networks/red")
    )
    api("DELETE", "/cluster/networks/red")
    assert api("GET", "/cluster/networks/blue")["allow"] == ["10.0.0.0/8", "192.0.2.1/32"]


def test_default_subnet_avoids_the_exceptions_of_other_networks(api):
    api("POST", "/cluster/networks", name="red", allow="10.100.1.7,0.0.0.0/0")
    api("POST", "/cluster/networks", name="blue")
    assert api("GET", "/cluster/networks/blue")["subnet"] == "10.100.2.0/24"


@pytest.mark.parametrize(
    ("obstacle", "probes", "expected"),
    [
        ("", {"blue": "lost"}, ("available", None)),
        ("a chain drops", {}, ("error", "a chain drops")),
        ("", {"red": "lost"}, ("error", "lost")),
    ],
)
def test_network_that_loses_packets_is_not_available(api, monkeypatch, obstacle, probes, expected):
    api("POST", "/cluster/networks", name="red")
    status = {
        reports.KEY: reports.Report(99, obstacle=obstacle),
        reports.PROBES_KEY: reports.Report(0, probes),
    }
    monkeypatch.setattr(Cfs, "status_of_all", lambda _, k: {"n1": status[k].encode()} if k in status else {})
    node = api("GET", "/cluster/networks/red")["nodes"][0]
    assert (node["status"], node.get("statusmsg")) == expected


def test_failed_node_undoes_the_creation(api, monkeypatch):
    failures = [NetworkError("node 'n2': no dnsmasq")]

    def fail_once(*_, **__):
        if failures:
            raise failures.pop()

    monkeypatch.setattr(networks_changes, "await_nodes", fail_once)
    with pytest.raises(REFUSED, match="no dnsmasq"):
        api("POST", "/cluster/networks", name="red")
    store = SdnStore(Cfs(api.settings))
    assert store.running().entries() == store.pending().entries() == []


def test_pending_changes_of_others_are_not_applied(api):
    api("POST", "/cluster/sdn/zones", zone="other", type="simple")
    with pytest.raises(REFUSED, match="pending changes"):
        api("POST", "/cluster/networks", name="red")


def test_change_with_an_outdated_digest_does_not_restore_removed_access(api):
    api("POST", "/cluster/networks", name="red", allow="192.0.2.1")
    digest = api("GET", "/cluster/networks/red")["digest"]
    api("POST", "/cluster/networks", name="blue")
    api("PUT", "/cluster/networks/red", allow="", digest=digest)
    with pytest.raises(REFUSED, match="has changed"):
        api("PUT", "/cluster/networks/red", allow="192.0.2.1,192.0.2.2", digest=digest)
    assert api("GET", "/cluster/networks/red")["allow"] == []
