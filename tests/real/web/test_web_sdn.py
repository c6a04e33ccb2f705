"""Datacenter -> Networks in a browser. Nothing is applied: that would create devices on this machine."""

import os

import pytest
from playwright.sync_api import expect

from tests.real.api.api_host import ApiHost
from tests.real.web.web_forms import check_layout, fill, open_dialog, row_action, submit, table_row

pytestmark = [pytest.mark.real, pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

NETWORK = {
    "name": "team1",
    "subnet": "10.100.0.0/24",
    "nat": 1,
    "allow": [],
    "forwards": ["tcp:8080:110:80"],
    "inactive": [],
    "pool": "dev",
    "digest": "abc",
    "nodes": [{"node": "n2", "status": "error", "statusmsg": "dnsmasq is missing"}],
    "guests": [{"vmid": 110, "ip": "10.100.0.2", "hostname": "web"}],
}


@pytest.fixture(scope="module")
def host():
    with ApiHost(extra="\nfrom quorate.cfs.client import Cfs\nCfs.guests_fresh = Cfs.guests\n") as host:
        yield host


def test_zone_vnet_and_subnet_are_pending_until_they_are_discarded(host, root, visitor):
    page = visitor.page
    visitor.answer("/cluster/networks", [NETWORK])
    visitor.open("datacenter/networks")
    expect(table_row(page, "Private networks", "team1")).to_contain_text("n2: dnsmasq is missing")
    dialog = row_action(page, "team1", "Edit")
    expect(dialog.get_by_label("Node port 1")).to_have_value("8080")
    check_layout(visitor, "42-port-forwards")
    dialog.get_by_role("button", name="Cancel").click()

    for button, values in (("Add zone", {"Name": "office", "MTU": "1400"}), ("Add VNet", {"Name": "desks"})):
        dialog = open_dialog(page, button)
        fill(dialog, values)
        submit(dialog, "Add")
    expect(table_row(page, "VNets", "desks")).to_contain_text("new")
    row_action(page, "desks", "Subnets and firewall")
    dialog = open_dialog(page, "Add subnet")
    fill(dialog, {"Subnet": "10.50.0.0/24", "DHCP ranges": "10.50.0.100 - 10.50.0.199"})
    submit(dialog, "Add")
    expect(table_row(page, "Subnets", "10.50.0.0/24")).to_contain_text("10.50.0.100-10.50.0.199")
    check_layout(visitor, "42-networks")

    dialog = row_action(page, "office", "Edit")
    fill(dialog, {"MTU": ""})
    submit(dialog, "OK")
    assert "mtu" not in host.api("GET", "/cluster/sdn/zones/office", root).data
    dialog = open_dialog(page, "Discard changes")
    expect(dialog).to_contain_text("create VNet 'desks'")
    submit(dialog, "Discard")
    expect(page.get_by_text("There is no zone.")).to_be_visible()


def test_edit_of_a_network_sends_its_digest_and_only_the_changed_lists(visitor):
    page, address = visitor.page, "**/api2/json/cluster/networks/team1"
    visitor.answer("/cluster/networks", [NETWORK | {"allow": ["192.0.2.1/32"]}])
    visitor.plan("/cluster/networks/team1*")
    page.route(address, lambda route: route.fulfill(status=500, json={"message": "it has changed"}))
    visitor.open("datacenter/networks")
    expect(table_row(page, "Private networks", "team1")).to_contain_text("dev")
    dialog = row_action(page, "team1", "Edit")
    fill(dialog, {"Pool": [""], "Guest port 1": "81"})
    with page.expect_request(address) as sent:
        dialog.get_by_role("button", name="OK").click()
    values = sent.value.post_data_json
    assert (values["digest"], values["pool"], values["forwards"]) == ("abc", "", "tcp:8080:110:81")
    assert "allow" not in values
    expect(dialog).to_contain_text("it has changed")


def test_vnet_firewall_is_edited_and_shows_why_it_filters_nothing(host, root, visitor):
    page, path = visitor.page, "/cluster/sdn/vnets/lobby/firewall"
    reference = {"type": "ipset", "name": "old-all", "ref": "+old-all", "scope": "sdn"}
    visitor.answer("/cluster/firewall/refs", [reference])
    visitor.open("datacenter/networks")
    for button, name in (("Add zone", "hotel"), ("Add VNet", "lobby")):
        dialog = open_dialog(page, button)
        fill(dialog, {"Name": name})
        submit(dialog, "Add")
    row_action(page, "lobby", "Subnets and firewall")
    firewall = page.get_by_role("region", name="Firewall of lobby")
    expect(firewall).to_contain_text("This VNet is not filtered")
    expect(firewall).to_contain_text("This VNet is not applied yet")

    for action, port in (("DROP", "25"), ("ACCEPT", "80")):
        dialog = open_dialog(page, "Add rule")
        expect(dialog.get_by_label("Action").get_by_role("option")).to_have_text(["Choose", "Accept", "Drop"])
        expect(dialog.locator("datalist option").first).to_have_attribute("value", "+sdn/old-all")
        fill(dialog, {"Action": [action], "Protocol": "tcp", "Destination ports": port})
        submit(dialog, "Add")
        expect(table_row(page, "Rules", f"FORWARD {action}")).to_contain_text(f"tcp {port}")
    row_action(page, "rule 0", "Move down")
    expect(table_row(page, "Rules", "FORWARD").first).to_contain_text("tcp 25")
    row_action(page, "rule 1", "Disable")
    expect(table_row(page, "Rules", "tcp 80")).to_contain_text("disabled")
    rules = host.api("GET", f"{path}/rules", root).data
    assert [(rule["dport"], rule["enable"]) for rule in rules] == [("25", 1), ("80", 0)]

    for label, value in (("Firewall", True), ("Policy", ["DROP"])):
        dialog = open_dialog(page, f"Edit: {label}")
        fill(dialog, {label: value})
        submit(dialog, "Save")
    options = host.api("GET", f"{path}/options", root).data
    assert (options["enable"], options["policy_forward"]) == (1, "DROP")
    expect(firewall).not_to_contain_text("This VNet is not filtered")
    expect(firewall).to_contain_text("Nothing is filtered")
    check_layout(visitor, "42-vnet-firewall")
    visitor.answer("/cluster/firewall/options", {"enable": 1})
    expect(firewall).not_to_contain_text("Nothing is filtered")
    assert host.api("POST", "/cluster/sdn/rollback", root).status == 200
