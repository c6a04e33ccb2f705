"""Datacenter -> Sites in a browser. Lists and plans are the real API's; the test plays ``pve-sites``.

Requests that would start a task or reach another site are recorded instead of being sent.
"""

import json
import os
import re
from urllib.parse import parse_qsl

import pytest
from playwright.sync_api import expect

from quorate.config.sites.ownership import Ownership, Role
from quorate.config.sites.records import Link, Site, dump_record
from tests.real.api.api_host import ApiHost
from tests.real.web.web_forms import check_layout, fill, open_dialog, row_action, submit, table_row
from tests.support.web.cluster_files import put, read

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.real,
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]

POINT = 1_700_000_000
GUESTS = {100: "web", 101: "db", 102: "mail"}
WITH_A_SILENT_SITE = f"""
from types import SimpleNamespace
from quorate.cfs.client import Cfs
from quorate.cfs.sites import status
from quorate.sites.standby import point_records
Cfs.guests_fresh = Cfs.guests
Cfs.read_fresh = lambda cfs, path: cfs.read(path) if cfs.exists(path) else None
status.read_statuses = lambda cfs, now: {{
    guest.node: status.NodeStatus(
        contacts={{"berlin": {{"time": now - 600, "error": "<b>refused</b>"}}}},
        connections={{"berlin": {{"sent": 3 << 20, "received": 5 << 30}}}},
        standbys={{"link101": {{"state": "a", "time": now - 600}}}},
    )
    for guest in cfs.guests().values()
}}
point = SimpleNamespace(time={POINT}, copy=SimpleNamespace(description=SimpleNamespace(options={{}})))
point_records.usable_points = lambda cfs, link: [point] * (link == "link101")
"""


@pytest.fixture
def host():
    with ApiHost(extra=WITH_A_SILENT_SITE) as host:
        yield host


@pytest.fixture
def visitor(visitor, host):
    """Guest 100 is sent to the site, 101 is its standby, and 102 is neither."""
    ids = {vmid: {"node": host.node, "type": "qemu", "version": 1} for vmid in GUESTS}
    put(host, ".vmlist", {"version": 2, "ids": ids})
    resources = []
    for vmid, name in GUESTS.items():
        options = {"name": name} | ({"lock": "standby"} if vmid == 101 else {})
        config = "".join(f"{key}: {value}\n" for key, value in options.items())
        put(host, f"nodes/{host.node}/qemu-server/{vmid}.conf", config)
        resources.append({"id": f"qemu/{vmid}", "vmid": vmid, "status": "stopped", **ids[vmid], **options})
    put(host, "sites/peers/berlin.json", dump_record(Site(name="berlin", id="b")).decode())
    for vmid, role, phase in ((100, Role.OWNER, "active"), (101, Role.STANDBY, "parked")):
        state = {"ownership": Ownership(role=role), "phase": phase, "is_sending": role is Role.OWNER}
        link = Link(id=f"link{vmid}", site="b", has_copy=True, **state)
        put(host, f"sites/guests/{vmid}.json", dump_record(link).decode())
    visitor.answer("/cluster/resources*", resources)
    visitor.answer("/cluster/tasks", [])
    return visitor


def record(visitor, path, result=None):
    """Return the list to which the parameters of each request are added. The default result is a task."""
    requests = []

    def fulfill(route):
        requests.append(dict(parse_qsl(route.request.post_data)))
        task = f"UPID:{visitor.host.node}:00000001:00000001:00000001:sitetakeover:101:root@pam:"
        route.fulfill(json={"data": result or task})

    visitor.page.route(f"**/api2/json{path}", fulfill)
    return requests


def start_task(dialog, button):
    dialog.get_by_role("button", name=button, exact=True).click()
    expect(dialog).to_contain_text("Take over from the other site 101")
    dialog.page.keyboard.press("Escape")
    expect(dialog).to_have_count(0)


def test_sites_are_listed_paired_and_edited_and_guests_are_sent(host, visitor):
    page = visitor.page
    invites = record(visitor, "/cluster/sites/invite", "the-token")
    joins = record(visitor, "/cluster/sites/join", 1)
    protects = record(visitor, "/cluster/sites/protect")
    visitor.open("datacenter/sites")
    expect(table_row(page, "Other sites", "berlin")).to_contain_text("silent <b>refused</b>")
    expect(table_row(page, "Guests at two sites", "101 (db)")).to_contain_text("Standby of berlin")
    check_layout(visitor, "43-sites")

    dialog = open_dialog(page, "Invite")
    fill(dialog, {"Name": "paris", "Target bridge": "vmbr1"})
    dialog.get_by_role("button", name="Create token").click()
    dialog.get_by_role("button", name="Copy token").click()
    expect(dialog).to_contain_text("Copied.")
    assert page.evaluate("navigator.clipboard.readText()") == "the-token"
    submit(dialog, "Done")
    assert invites == [{"name": "paris", "target-bridge": "vmbr1"}]

    dialog = open_dialog(page, "Join")
    fill(dialog, {"Name": "rome", "Invitation token": " their-token\n"})
    submit(dialog, "Join")
    assert joins == [{"name": "rome", "token": "their-token"}]

    dialog = row_action(page, "berlin", "Edit")
    dialog.get_by_role("button", name="Show advanced settings").click()
    fill(dialog, {"Recovery points to keep": "keep-daily=3", "Bandwidth limit (KiB/s)": "500"})
    submit(dialog, "OK")
    stored = json.loads(read(host, "sites/peers/berlin.json"))
    assert (stored["keep"], stored["bwlimit"]) == ("keep-daily=3", 500)

    visitor.plan("/cluster/sites/protect")
    dialog = open_dialog(page, "Protect")
    expect(dialog.get_by_role("checkbox")).to_have_count(1)
    fill(dialog, {"102 (mail)": True, "Maximum data loss": "30s"})
    start_task(dialog, "Protect")
    assert protects == [{"vmids": "102", "site": "berlin", "max-loss": "30s", "confirm-plan": "e"}]

    dialog = row_action(page, "berlin", "Remove")
    expect(dialog).to_contain_text("The standby 101 stays")
    submit(dialog, "Remove")
    expect(table_row(page, "Guests at two sites", "101 (db)")).to_contain_text("Standby of a removed site")


def test_standby_is_rehearsed_and_taken_over_instead_of_started(visitor):
    page = visitor.page
    rehearsals = record(visitor, "/nodes/*/sites/rehearse")
    takeovers = record(visitor, "/cluster/sites/takeover")
    visitor.open("guest/qemu/101/summary")
    expect(page.get_by_role("region", name="Standby")).to_contain_text("Site berlin owns this guest")
    expect(page.get_by_role("button", name="Remove: Virtual machine 101")).to_be_enabled()
    expect(page.get_by_role("button", name=re.compile("^(Start|Actions): Virtual machine"))).to_have_count(0)
    check_layout(visitor, "43-standby")

    dialog = open_dialog(page, "Rehearse: Virtual machine 101")
    fill(dialog, {"Recovery point": [str(POINT)], "Keep running for": "5m"})
    start_task(dialog, "Rehearse")
    assert rehearsals == [{"vmids": "101", "point": str(POINT), "hold": "5m"}]

    dialog = open_dialog(page, "Take over: Virtual machine 101")
    expect(dialog.get_by_role("list", name="Blockers")).to_contain_text("does not respond")
    expect(dialog.get_by_role("button", name="Take over", exact=True)).to_be_disabled()
    dialog.get_by_role("checkbox", name="Do not wait for the other site").check()
    expect(dialog.get_by_role("list", name="Effects")).to_contain_text("10 min ago")
    fill(dialog, {"Recovery point": [str(POINT)]})
    expect(dialog.get_by_role("list", name="Effects")).to_contain_text("continues from 2023-11-1")
    check_layout(visitor, "43-takeover")
    start_task(dialog, "Take over")

    visitor.go("datacenter/sites")
    dialog = row_action(page, "berlin", "Take over all")
    dialog.get_by_role("checkbox", name="Do not wait for the other site").check()
    start_task(dialog, "Take over")
    assert all(request.pop("confirm-plan") for request in takeovers)
    assert takeovers == [
        {"vmids": "101", "point": str(POINT), "force": "1"},
        {"all": "1", "site": "berlin", "force": "1"},
    ]
