"""The operations of ``/cluster/sites`` on one cluster, and how the other operations treat a standby."""

import json
from dataclasses import replace
from unittest.mock import MagicMock

import pytest

from quorate.api.operations.sites import guests, standbys
from quorate.backup import run as backups
from quorate.cfs.client import Cfs
from quorate.cfs.guest_records.events import rename_node
from quorate.cfs.sites import store
from quorate.cfs.state import ClusterState, State
from quorate.cli.commands.pvesr.sites import site_commands
from quorate.config.guest import GuestFile, path_of
from quorate.config.sites.ownership import Ownership, Role
from quorate.confighistory.edits import Edit
from quorate.confighistory.guest_configs import apply_to_guest
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.local import local_guests
from quorate.guests.core.startup import to_start
from quorate.guests.core.volumes.rescanning import unreferenced_volumes
from quorate.guests.workflows.cluster_actions import Action, select_guests
from quorate.guests.workflows.registry import load_guest
from quorate.health.checks.starts import start_troubles
from quorate.health.monitor.verdict import read_verdict
from quorate.health.protection.assessment import assess
from quorate.health.protection.snapshot import Snapshot
from quorate.maintenance.drain import facts
from quorate.maintenance.shutdown.local_node import read_guests
from quorate.recovery.node import workflow
from quorate.recovery.node.planner import Request
from quorate.schema import ApiError
from quorate.sites import owner_check, pairing, takeover, takeover_plan
from quorate.sites.description import Description, Disk
from quorate.sites.errors import SiteError
from quorate.sites.invitation import Invitation, parse_invitation
from quorate.sites.sending.run import describe_guest
from quorate.sites.standby.copy import Copy, adopt
from quorate.sites.standby.point_records import Point, Points, read_points, write_points
from tests.support.guests.vm_api import api as api, refusal
from tests.support.site_records import LINK, RECEIVED, SENT, SITE, pair, publish
from tests.unit.api.cluster.replacing_client import RED, client as client
from tests.unit.api.plans.planning import effects, plan

CONFIG = "nodes/n1/qemu-server/100.conf"


@pytest.fixture
def host(client, monkeypatch):
    for module in (guests, standbys):
        monkeypatch.setattr(module, "start_worker", lambda kind, *_: kind)
    for module in ("pairing", "protection"):
        monkeypatch.setattr(f"quorate.sites.{module}.nodes_without_sites", lambda _: [])
    monkeypatch.setattr(pairing, "_await_daemon", lambda *_: True)
    publish(monkeypatch)

    def read_state(*_, **__):
        cfs = client.host.cfs
        values = {
            vmid: GuestFile(cfs.read(path_of("n1", "qemu", vmid)).decode()).current.values
            for vmid in cfs.guests()
        }
        return State(members=cfs.members(), guests=cfs.guests(), properties=values)

    monkeypatch.setattr(ClusterState, "state", read_state)
    monkeypatch.setattr(Cfs, "status_get", lambda *_: None)
    return client.host


def test_site_is_invited_changed_and_removed(api, host):
    token = api("POST", "/cluster/sites/invite", name="berlin", address="192.0.2.1")
    assert parse_invitation(token).addresses == ["192.0.2.1:8016"]
    api("PUT", "/cluster/sites/peers/berlin", bwlimit="500", keep="keep-daily=3")
    (row,) = api("GET", "/cluster/sites/peers")
    assert (row["state"], row["bwlimit"], row["keep"]) == ("invited", 500, "keep-daily=3")
    api("DELETE", "/cluster/sites/peers/berlin")
    assert api("GET", "/cluster/sites/peers") == []


def test_join_opens_the_firewall_before_it_dials(api, host, monkeypatch):
    steps = []

    async def request_pairing(*_):
        steps.append("dial")

    monkeypatch.setattr(pairing, "_request_pairing", request_pairing)
    monkeypatch.setattr(pairing, "storage_identities", lambda _: [])
    monkeypatch.setattr("quorate.firewall.temporary.allow_server", lambda _, server: steps.append(server))
    token = Invitation(SITE.id, ["192.0.2.1:8016"], "f" * 64, "c" * 32).to_text()
    assert api("POST", "/cluster/sites/join", name="berlin", token=token)
    assert steps == ["192.0.2.1:8016", "dial"]
    assert store.read_sites(host.cfs)["berlin"].addresses == ["192.0.2.1:8016"]


def test_sent_guest_is_listed_and_unprotected(api, client, host):
    pair(host, SENT, "scsi0: disks:100/vm-100-disk-0.raw,size=1M\n")
    (directory := host.settings.at("/disks/images/100")).mkdir(parents=True)
    (directory / "vm-100-disk-0.raw").write_bytes(bytes(1 << 20))
    assert [(row["vmid"], row["state"]) for row in api("GET", "/cluster/sites/guests")] == [(100, "ok")]
    assert client.run(f"{RED} GET /cluster/sites/guests") == []
    assert [row["site"]["state"] for row in api("GET", "/cluster/protection")] == ["ok"]
    assert api("POST", "/cluster/sites/protect", vmids="100", site="berlin") == "siteprotect"
    with pytest.raises(ApiError, match="not in conflict"):
        api("POST", "/cluster/sites/resign", vmid="100")
    for step in ("POST /cluster/sites/unprotect vmids=100", "DELETE /cluster/sites/peers/berlin"):
        assert effects(plan(client, step))[0].startswith("break: Guest 100 is no longer sent")
    api("POST", "/cluster/sites/unprotect", vmids="100")
    assert store.read_link(host.cfs, 100) == replace(SENT, is_sending=False)


def test_standby_is_rehearsed_and_checked_for_a_takeover_but_not_sent(api, host, monkeypatch):
    pair(host, RECEIVED)
    monkeypatch.setattr("quorate.sites.standby.rehearsal.memory_limit", lambda _: 100)
    assert "can spare only 150" in refusal(api, "POST", "/nodes/n1/sites/rehearse", vmids="100")
    monkeypatch.setattr("quorate.sites.standby.rehearsal.memory_limit", lambda _: 100_000)
    assert api("POST", "/nodes/n1/sites/rehearse", vmids="100") == "siterehearsal"
    assert api("POST", "/nodes/n1/sites/drop-points", vmid="100") == "sitepoints"
    with pytest.raises(ApiError, match="would not start here: QEMU is not installed"):
        api("POST", "/cluster/sites/takeover", vmids="100")
    assert "does not own" in refusal(api, "POST", "/cluster/sites/protect", vmids="100", site="berlin")


@pytest.mark.parametrize(
    ("config", "is_live", "reason"),
    [
        ("lock: backup\n", False, "is locked (backup)"),
        ("ide2: disks:iso/a.iso,media=cdrom\n", True, "has a medium"),
        ("ide2: disks:iso/a.iso,media=cdrom\n", False, ""),
    ],
)
def test_owner_says_what_would_keep_its_guest(host, config, is_live, reason):
    pair(host, SENT, config)
    reasons = owner_check.respond(host, {100: SENT}, {LINK: is_live})["reasons"]
    assert reason in reasons[LINK] if reason else not reasons


def test_node_that_has_just_failed_neither_gives_nor_takes_a_guest(client, host):
    pair(host, RECEIVED)
    members = json.loads(host.cfs.read(".members"))
    members["nodelist"]["n1"]["online"] = 0
    client.run(f"WRITE /etc/pve/.members {json.dumps(members)}")
    (blocker,) = takeover_plan.plan(
        host, takeover_plan.Request(vmids=[100], force=True, is_named=False)
    ).blockers
    assert "which is offline" in blocker
    assert "node is offline" in owner_check.respond(host, {100: SENT}, {LINK: False})["reasons"][LINK]


def test_forced_takeover_of_all_leaves_out_what_it_cannot_take(host, monkeypatch):
    pair(host, RECEIVED)
    host.cfs.write("nodes/n1/qemu-server/101.conf", b"lock: standby\n")
    store.write_link(host.cfs, 101, replace(RECEIVED, id="c" * 32, has_copy=False))
    monkeypatch.setattr(takeover_plan, "_start_blocker", lambda *_: "")
    monkeypatch.setattr(takeover, "_await", lambda *_: {})
    request = takeover_plan.Request(vmids=[100, 101], force=True, is_named=False)
    assert takeover_plan.plan(host, replace(request, is_named=True)).blockers
    assert not takeover_plan.plan(host, request).blockers
    with pytest.raises(SiteError, match="guest 101 has failed: the first copy"):
        takeover.take_over(host, request)
    assert [store.read_link(host.cfs, vmid).ownership.role for vmid in (100, 101)] == ["owner", "standby"]


@pytest.mark.parametrize(
    ("role", "fate"), [(Role.STANDBY, "is stopped there"), (Role.DEPOSED, "runs at both")]
)
def test_plan_of_a_forced_takeover_says_where_the_guest_runs(host, monkeypatch, role, fate):
    pair(host, replace(RECEIVED, ownership=Ownership(role=role)))
    monkeypatch.setattr(takeover_plan, "_start_blocker", lambda *_: "")
    texts = [
        each.text for each in takeover_plan.plan(host, takeover_plan.Request(vmids=[100], force=True)).effects
    ]
    assert fate in texts[1]
    assert texts[2] == "Guest 100 is started here."


def test_takeover_of_all_ignores_the_copy_of_a_migration(api, host):
    pair(host, replace(RECEIVED, site=LINK))
    assert "no complete standby" in refusal(api, "POST", "/cluster/sites/takeover", all="1", force="1")


def test_plan_of_a_move_asks_the_owner_unless_it_is_forced(host, monkeypatch):
    pair(host, RECEIVED)
    monkeypatch.setattr(takeover_plan, "_start_blocker", lambda *_: "")
    (blocker,) = takeover_plan.plan(host, takeover_plan.Request(vmids=[100])).blockers
    assert "no connection to site 'berlin'" in blocker
    monkeypatch.setattr(owner_check, "ask", lambda *_: {LINK: "it is locked"})
    (blocker,) = takeover_plan.plan(host, takeover_plan.Request(vmids=[100])).blockers
    assert "would keep guest 100: it is locked" in blocker
    assert not takeover_plan.plan(host, takeover_plan.Request(vmids=[100], force=True)).blockers


@pytest.mark.parametrize(
    "step",
    [
        "POST /cluster/sites/takeover vmids=100&force=1",
        "POST /cluster/sites/takeover all=1",
        "POST /nodes/n1/sites/rehearse vmids=100",
    ],
)
def test_standby_needs_privileges(client, host, step):
    pair(host, RECEIVED)
    with pytest.raises(ApiError) as error:
        client.run(f"{RED} {step}")
    assert error.value.status == 403


def test_bulk_actions_skip_a_standby(client, host):
    pair(host, RECEIVED, "onboot: 1\n")
    host.cfs.write("nodes/n1/qemu-server/101.conf", b"onboot: 1\n")
    ((started,),) = to_start(local_guests(host.cfs, "n1", print), (), force=True, only=None)
    assert started.vmid == 101
    for action in (Action.START, Action.MIGRATE, Action.SUSPEND):
        assert [each.vmid for each in select_guests(host, action, None, None)] == [101]
    assert [*read_guests(host)[0]] == [101]
    evacuation = plan(client, "POST /nodes/n1/migrateall target=n2&max-workers=1")
    assert "VM 101" in (text := " ".join(evacuation.lines()))
    assert "VM 100" not in text


def test_drain_with_stopped_guests_leaves_a_standby(host, monkeypatch):
    pair(host, RECEIVED)
    host.cfs.write("nodes/n1/qemu-server/101.conf", b"")
    cluster = MagicMock(_snapshot=Snapshot(host), checked=lambda check: check())
    cluster.guests_of.return_value = [100, 101]
    monkeypatch.setattr(facts, "replace", lambda targets, **_: targets)
    monkeypatch.setattr(facts, "plan_moves", lambda *_: [])
    facts.ClusterFacts.plan(cluster, "n1", (), with_local_disks=True, with_stopped=True)
    assert [call.args for call in cluster._resident.call_args_list] == [(101,)]


def test_recovery_of_a_node_leaves_its_standby(host, monkeypatch, capsys):
    pair(host, RECEIVED)
    monkeypatch.setattr(workflow, "require_confirmable", lambda *_: None)
    monkeypatch.setattr(workflow, "vanished_from", lambda *_: {})
    assert workflow._plan(replace(host, node="n2"), Request(node="n1", dry_run=True)) == []
    assert "VM 100 is a standby, and stays on n1" in capsys.readouterr().out


def test_standby_needs_no_ha_no_backup_and_no_start(api, host):
    pair(host, RECEIVED, "scsi0: disks:100/vm-100-disk-0.raw\n")
    assert "is a standby" in refusal(api, "POST", "/cluster/ha/resources", sid="vm:100", force="1")
    assert api("GET", "/cluster/backup-info/not-backed-up") == []
    assert read_verdict(host.settings).count([100])["total"] == 0
    assert [each.state for each in assess(Snapshot(host), [100])[100]] == ["none", "none"]
    assert [*start_troubles(host, "qemu", [(100, GuestFile(host.cfs.read(CONFIG).decode()))])] == []


def test_rescan_leaves_recovery_points_alone(host):
    pair(host, SENT)
    (directory := host.settings.at("/disks/images/100")).mkdir(parents=True)
    for name in ("disk-0", "point-1800000000-0"):
        (directory / f"vm-100-{name}.raw").write_bytes(bytes(512))
    found = unreferenced_volumes(host, 100, "images", set(), lambda _: True, dry_run=True)
    assert [*found] == ["disks:100/vm-100-disk-0.raw"]


@pytest.mark.parametrize(("link", "target"), [(RECEIVED, b"name: web\n"), (SENT, b"lock: standby\n")])
def test_history_does_not_change_who_owns_a_guest(host, link, target):
    pair(host, link)
    before = host.cfs.read(CONFIG)
    result = apply_to_guest(host, Edit(CONFIG, before, target), None, dry_run=False)
    assert "standby" in result["conflicts"][0]
    assert host.cfs.read(CONFIG) == before


def test_recovery_points_follow_their_nodes_new_name(host):
    copy = Copy(state="s", time=1, description=Description(kind="qemu", vmid=100, options={}), volumes={})
    points = tuple(Point(taken=n, copy=copy, node=f"n{n}") for n in (1, 2))
    write_points(host.cfs, LINK, Points(100, "guest", points))
    rename_node(host.cfs, "n1", "n9")
    assert [point.node for point in read_points(host.cfs, LINK).points] == ["n9", "n2"]


def test_command_resets_a_setting(host):
    store.write_site(host.cfs, SITE.name, replace(SITE, keep="keep-daily=3", target_bridge="lan"))
    (command,) = (each for each in site_commands(host.settings) if each.name == "site set")
    assert command.run({"name": SITE.name, "delete": ["keep", "target-bridge"]}) == 0
    assert store.read_sites(host.cfs)[SITE.name] == SITE


def test_backup_job_skips_a_standby_that_it_names(api, host):
    pair(host, RECEIVED)
    host.cfs.write("nodes/n1/qemu-server/101.conf", b"")
    host.cfs.write("user.cfg", b"pool:team::100,101::\n")
    for given in ({"vmid": ["100", "101"], "job-id": "daily"}, {"pool": "team"}):
        assert backups.select_guests(host, given) == ([101], [])
    assert backups.select_guests(host, {"vmid": ["100"]}) == ([100], [])  # by hand it fails, with the reason


@pytest.mark.parametrize("change", [{"state": "started"}, {"state": "stopped"}, {"delete": "state"}])
def test_suspended_ha_resource_of_a_standby_stays_suspended(api, host, change):
    pair(host, RECEIVED)
    host.cfs.make_directory("ha")
    host.cfs.write("ha/resources.cfg", b"vm: 100\n\tstate ignored\n")
    assert "is a standby" in refusal(api, "PUT", "/cluster/ha/resources/vm:100", **change)
    api("PUT", "/cluster/ha/resources/vm:100", state="ignored", comment="away")


def test_guest_with_a_standby_does_not_become_a_template(client, host):
    pair(host, SENT)
    assert "has a standby" in " ".join(plan(client, "POST /nodes/n1/qemu/100/template").lines())


@pytest.mark.parametrize(
    ("peer", "reason"), [({"role": "gone"}, "is gone from the other site"), ({}, "does not send guest 100")]
)
def test_planned_move_without_a_sender_says_what_helps(api, host, monkeypatch, peer, reason):
    pair(host, RECEIVED)
    publish(monkeypatch, peer={"is_sending": False, **peer})
    assert reason in refusal(api, "POST", "/cluster/sites/takeover", vmids="100")


def test_destroyed_standby_cannot_take_over(api, host, monkeypatch):
    pair(host, SENT)
    publish(monkeypatch, peer={"role": "gone"})
    assert "has no known copy" in str(api("GET", "/cluster/protection"))


ENABLED = "[OPTIONS]\nenable: 1\n"
RULES = f"{ENABLED}[RULES]\nGROUP mail\n"


@pytest.mark.parametrize(
    ("cluster", "rules", "expected"),
    [(ENABLED, RULES, True), ("", RULES, False), (ENABLED, "[RULES]", False)],
)
def test_guest_is_filtered_only_if_both_firewalls_are_enabled(host, cluster, rules, expected):
    host.cfs.make_directory("firewall")
    host.cfs.write("firewall/cluster.fw", cluster.encode())
    host.cfs.write("firewall/100.fw", rules.encode())
    pair(host, SENT, "net0: virtio=BC:24:11:00:00:01,bridge=lan,firewall=1\n")
    guest = load_guest(host, 100)
    assert describe_guest(guest, guest.config.read(), SENT, {}).is_filtered == expected


@pytest.mark.parametrize(("cluster", "cause"), [("", "firewall is off"), (ENABLED, "mail")])
def test_standby_whose_firewall_would_not_work_is_reported_and_not_moved(api, host, cluster, cause):
    pair(host, RECEIVED)
    host.cfs.make_directory("firewall")
    host.cfs.write("firewall/cluster.fw", cluster.encode())

    def receive(*, is_filtered):
        disks = {"0": Disk("scsi0", 1 << 20, "disks", "")}
        guest = Description(
            kind="qemu", vmid=100, options={}, disks=disks, firewall=RULES, is_filtered=is_filtered
        )
        copy = Copy(state="s", time=1, description=guest, volumes={"0": "disks:100/vm-100-disk-0.raw"})
        adopt(ConfigStore(host, 100, "qemu"), store.read_link(host.cfs, 100), copy)
        return api("GET", "/cluster/sites/guests")[0]["state"]

    assert [receive(is_filtered=False), receive(is_filtered=True)] == ["ok", "error"]
    assert cause in refusal(api, "POST", "/cluster/sites/takeover", vmids="100")
    host.cfs.write("firewall/cluster.fw", f"{ENABLED}[group mail]\nIN DROP\n".encode())
    assert "firewall" not in refusal(api, "POST", "/cluster/sites/takeover", vmids="100")
    assert receive(is_filtered=True) == "ok"
