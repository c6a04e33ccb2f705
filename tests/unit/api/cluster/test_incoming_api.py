"""What a token of another cluster may do in ``/cluster/sites/incoming``, and how its link ends."""

import json
from dataclasses import replace
from urllib.parse import urlencode

import pytest

from quorate.cfs.sites import store
from quorate.config.fw.model import CLUSTER_FILE
from quorate.config.sites.ownership import Ownership, Role
from quorate.config.sites.records import MIGRATING, Link, Site
from quorate.firewall import files
from quorate.schema import ApiError
from quorate.sites.description import Description, Disk
from quorate.sites.remote import ending, filtering
from tests.support.guests.vm_api import api as api, refusal
from tests.unit.api.cluster.replacing_client import client as client

ID, USER = "c" * 32, "mover@pve"
NIC = "virtio=BC:24:11:00:00:01,bridge=lan"
VM = Description(kind="qemu", vmid=7, options={"net0": NIC}, disks={"0": Disk("scsi0", 1, "far", "")})
END = f"DELETE /cluster/sites/incoming/200 link={ID}&discard=1"


@pytest.fixture
def host(client, monkeypatch):
    monkeypatch.setattr("quorate.sites.protection.nodes_without_sites", lambda _: [])
    monkeypatch.setattr(ending, "flush", lambda _: None)
    grants = {
        "/": "Sys.Incoming",
        "/vms": "VM.Allocate",
        "/storage/disks": "Datastore.AllocateSpace",
        "/sdn/zones/localnetwork/dmz/5": "SDN.Use",
    }
    for name in (USER, "other@pve"):
        client.run(f"POST /access/users userid={name}")
    for number, (path, privilege) in enumerate(grants.items()):
        client.run(f"POST /access/roles roleid=R{number}&privs={privilege}")
        client.run(f"PUT /access/acl path={path}&users={USER},other@pve&roles=R{number}")
    (bridge := client.host.settings.at("/sys/class/net/dmz")).joinpath("bridge").mkdir(parents=True)
    (bridge / "mtu").write_text("1500")
    return client.host


def offer(client, guest, **changes):
    values = {"vmid": 200, "link": ID, "key-digest": "d" * 64, "guest": json.dumps(guest.to_json())}
    values |= {"target-storage": "far:disks", "target-bridge": "lan:dmz", "shared": "none", **changes}
    client.run(f"{USER} POST /cluster/sites/incoming {urlencode(values)}")


def tagged(tag):
    return replace(VM, options={"net0": f"{NIC},tag={tag}"})


@pytest.mark.parametrize(
    ("guest", "changes", "status"),
    [
        (tagged(6), {}, 403),
        (VM, {}, 403),
        (tagged(5), {"target-storage": "far:disks,unused:local"}, 403),
        (tagged(5), {"target-storage": "1"}, 400),
        (tagged(5), {"target-bridge": "dmz"}, 400),
        (tagged(5), {"target-bridge": "wan:dmz"}, 400),
        (replace(VM, kind="lxc", options={}, disks={"0": Disk("rootfs", 1, "far", "")}), {}, 403),
    ],
)
def test_token_gets_only_its_networks_and_storages_and_no_privileged_container(
    client, host, guest, changes, status
):
    with pytest.raises(ApiError) as error:
        offer(client, guest, **changes)
    assert error.value.status == status
    assert (store.read_sites(host.cfs), 200 in host.cfs.guests_fresh()) == ({}, False)


ENABLED = "[OPTIONS]\nenable: 1\n"


@pytest.mark.parametrize(
    ("cluster", "rules", "bridges", "cause"),
    [
        ("", "", "lan:dmz,wan:gone", "ridge 'gone' does not exist"),
        ("", ENABLED, "lan:dmz", "firewall is off"),
        (ENABLED, f"{ENABLED}[RULES]\nGROUP web\n", "lan:dmz", "ine 4 of the guest's firewall"),
        (ENABLED, f"{ENABLED}[RULES]\nIN DROP -source dc/bad\n", "lan:dmz", "ine 4 of the guest's firewall"),
    ],
)
def test_guest_that_would_lack_its_bridge_or_rules_is_refused(client, host, cluster, rules, bridges, cause):
    files.write_text(host.cfs, CLUSTER_FILE, cluster)
    with pytest.raises(ApiError) as error:
        offer(client, replace(tagged(5), firewall=rules), **{"target-bridge": bridges})
    assert cause in error.value.message.splitlines()[0]
    assert 200 not in host.cfs.guests_fresh()


def test_only_rules_that_the_source_enforces_are_required_of_the_target(host):
    rules, nics = f"{ENABLED}[RULES]\nGROUP web\n", {"net0": f"{NIC},firewall=1"}
    files.write_text(host.cfs, "firewall/7.fw", rules)
    assert not filtering.enforced_rules(host, 7, nics)
    files.write_text(host.cfs, CLUSTER_FILE, f"{ENABLED}[group web]\nIN ACCEPT -p tcp -dport 80\n")
    assert not filtering.enforced_rules(host, 7, {"net0": NIC})
    assert filtering.enforced_rules(host, 7, nics) == rules
    assert not [*filtering.blockers(host, rules)]


def test_only_the_migrations_user_discards_its_copy(client, host):
    offer(client, tagged(5))
    assert store.read_sites(host.cfs)["migration-200"].migration["nics"] == tagged(5).options
    client.run(f"other@pve {END}", f"{USER} {END.replace(ID, 'e' * 32)}")
    assert 200 in host.cfs.guests_fresh()
    client.run(f"{USER} {END}")
    assert (store.read_sites(host.cfs), 200 in host.cfs.guests_fresh()) == ({}, False)


def test_guest_is_taken_only_during_its_migration(api, host, monkeypatch):
    monkeypatch.setattr("quorate.api.operations.sites.incoming.start_worker", lambda kind, *_: kind)
    maps = {"target-storage": "far:disks", "target-bridge": "lan:dmz", "shared": "", "key-digest": "d" * 64}
    api("POST", "/cluster/sites/incoming", vmid="200", link=ID, guest=json.dumps(VM.to_json()), **maps)
    assert api("PUT", "/cluster/sites/incoming/200") == "sitetakeover"
    api("DELETE", "/cluster/sites/incoming/200", link=ID)
    assert 200 in host.cfs.guests_fresh()
    assert "no migration of yours" in refusal(api, "PUT", "/cluster/sites/incoming/200")


def test_deleting_the_source_needs_the_right_to_destroy_it(api, client, host):
    client.run("POST /access/roles roleid=Move&privs=VM.Migrate")
    client.run(f"PUT /access/acl path=/vms/100&users={USER}&roles=Move")
    target = {"target-endpoint": "host=127.0.0.1,apitoken=none", "target-storage": "1", "target-bridge": "1"}
    for kind in ("qemu", "lxc"):
        with pytest.raises(ApiError, match=r"/vms/100, VM\.Allocate"):
            client.run(f"{USER} POST /nodes/n1/{kind}/100/remote_migrate delete=1&{urlencode(target)}")
        with pytest.raises(ApiError, match="does not exist"):
            api("POST", f"/nodes/n1/{kind}/100/remote_migrate", **target)


def test_guest_that_has_arrived_is_never_discarded(client, host):
    offer(client, tagged(5))
    owner = Ownership(role=Role.OWNER, epoch=ID)
    store.change_link(host.cfs, 200, ID, lambda old: replace(old, ownership=owner, phase="active"))
    client.run(f"{USER} {END}")
    assert 200 in host.cfs.guests_fresh()
    assert (store.read_sites(host.cfs), store.read_link(host.cfs, 200)) == ({}, None)


@pytest.mark.parametrize(
    ("state", "phase"),
    [
        (Ownership(role=Role.RELEASED, request=1), "parked"),
        (Ownership(role=Role.RELEASED, request=1), MIGRATING),
        (Ownership(role=Role.OWNER, request=1), "active"),
        (Ownership(role=Role.OWNER), "halting"),
    ],
)
def test_source_keeps_the_link_while_the_target_may_get_the_guest(host, state, phase):
    site = Site(name=ending.site_name(100), id=ID, migration={"task": "any"})
    store.write_site(host.cfs, site.name, site)
    host.cfs.write("nodes/n1/qemu-server/100.conf", b"name: web\n")
    store.write_link(host.cfs, 100, Link(id=ID, site=ID, ownership=state, phase=phase, is_sending=True))
    assert ending.end_at_source(host, 100, site) is ending.Outcome.UNDECIDED
    assert (store.read_link(host.cfs, 100).ownership, [*store.read_sites(host.cfs)]) == (state, [site.name])
