"""The firewall in a browser, on nodes that filter real packets."""

import pytest
from playwright.sync_api import expect

from lab import wait_for
from tests.real.web.web_forms import fill, open_dialog, submit, table_row
from tests.support.web import guest_tasks as shared
from tests.support.web.guest_tasks import create_vm, look_at

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

lab, browser, log_in = shared.lab, shared.browser, shared.log_in  # fixtures

CLUSTER_FILE = "/etc/pve/firewall/cluster.fw"


def open_part(page, name):
    page.get_by_role("navigation", name="Firewall").get_by_role("tab", name=name).click()


def add(page, noun, values):
    dialog = open_dialog(page, f"Add {noun}")
    fill(dialog, values)
    submit(dialog, "Add")


def set_option(person, label, value):
    open_part(person.page, "Options")
    person.page.get_by_role("button", name=f"Edit: {label}", exact=True).click()
    dialog = person.page.get_by_role("dialog")
    fill(dialog, {label: value})
    submit(dialog, "Save")


def expect_verdict(page, values, *texts):
    open_part(page, "Test")
    form = page.get_by_role("region", name="Test a packet")
    fill(form, values)
    form.get_by_role("button", name="Test").click()
    for text in texts:
        expect(form.get_by_role("status")).to_contain_text(text)


def test_rules_are_edited_ordered_explained_counted_and_logged(lab, log_in):
    n1, n2 = lab.nodes
    person = log_in("root", "datacenter/firewall")
    page = person.page
    expect(page.get_by_text("Nothing is filtered")).to_be_visible()
    open_part(page, "Aliases")
    add(page, "alias", {"Name": "peer", "Address or network": n2.address()})
    open_part(page, "IP sets")
    add(page, "IP set", {"Name": "Admins"})
    add(page, "entry", {"Address, network or alias": "192.0.2.0/24", "Comment": "<b>office</b>"})
    expect(table_row(page, "Entries of admins", "192.0.2.0/24")).to_contain_text("<b>office</b>")
    look_at(person, "firewall-sets")
    open_part(page, "Security groups")
    add(page, "security group", {"Name": "web"})
    add(page, "rule", {"Macro": ["HTTPS"], "Source": "+admins"})

    open_part(page, "Rules")
    add(page, "rule", {"Direction": ["group"], "Security group": ["web"]})
    dialog = open_dialog(page, "Add rule")
    fill(dialog, {"Action": ["REJECT"], "Source": "nobody", "Protocol": "tcp", "Destination ports": "8080"})
    dialog.get_by_role("button", name="Show advanced settings").click()
    fill(dialog, {"Log": ["info"]})
    dialog.get_by_role("button", name="Add", exact=True).click()
    expect(dialog).to_contain_text("no such alias")
    look_at(person, "firewall-rule")
    fill(dialog, {"Source": "peer"})
    submit(dialog, "Add")
    rejecting = table_row(page, "Rules", "REJECT")
    person.choose(rejecting, "Move down")
    expect(rejecting.get_by_role("gridcell").first).to_have_text("1")
    assert "[RULES]\n\nGROUP web\nIN REJECT -source peer" in n1.read_file(CLUSTER_FILE)

    set_option(person, "Firewall", True)
    look_at(person, "firewall-options")
    expect_verdict(page, {"From address": "192.0.2.9", "Destination port": "443"}, "Accepted", "group web")
    expect_verdict(page, {"From address": n2.address(), "Destination port": "8080"}, "Rejected", "rule 1 of")
    look_at(person, "firewall-test")

    wait_for(lambda: "8080" in n1.run(["nft", "list", "ruleset"]).stdout, timeout=60, what="the rules")
    assert n2.run(["nc", "-zw5", n1.address(), "8080"], check=False).returncode != 0
    open_part(page, "Rules")
    expect(rejecting.locator("[data-label=Hits]")).to_have_text("1")
    look_at(person, "firewall-rules")
    person.go("node/n1/firewall")
    open_part(page, "Log")
    page.reload()  # the sub-tab is in the address
    page.get_by_label("Filter the log").fill("port:8080")
    expect(table_row(page, "Firewall log", "8080")).to_contain_text("REJECT")
    look_at(person, "firewall-log")


def test_rule_that_blocks_the_browser_is_announced_and_only_on_trial(lab, log_in, allow_warnings):
    allow_warnings("passing a request on failed")  # the rule blocks the nodes' API among them too
    n1 = lab.nodes[0]
    n1.run(["pvesh", "set", "/cluster/firewall/options", "--enable", "1"])
    before = n1.read_file(CLUSTER_FILE)
    person = log_in("root", "datacenter/firewall")
    page = person.page
    dialog = open_dialog(page, "Add rule")
    fill(dialog, {"Action": ["DROP"], "Protocol": "tcp", "Destination ports": "8006"})
    dialog.get_by_role("button", name="Add", exact=True).click()
    expect(dialog).to_contain_text("This change would block your own connection")
    assert n1.read_file(CLUSTER_FILE) == before
    look_at(person, "firewall-lockout")
    submit(dialog, "Apply on trial")
    assert "8006" in n1.read_file(CLUSTER_FILE)
    expect(page.get_by_text("A change is on trial")).to_be_visible()
    person.picture("firewall-trial")
    wait_for(lambda: n1.read_file(CLUSTER_FILE) == before, timeout=180, what="the rollback")
    expect(page.get_by_text("A change is on trial")).to_have_count(0)
    expect(table_row(page, "Rules", "8006")).to_have_count(0)


def test_pool_administrator_edits_the_rules_of_a_vm(lab, log_in):
    n1 = lab.nodes[0]
    n1.run(["pvesh", "set", "/cluster/firewall/options", "--enable", "1"])
    vmid = create_vm(n1, "--pool", "dev", "--net0", "virtio,bridge=vmbr0,firewall=1")
    person = log_in("pool-admin", f"guest/qemu/{vmid}/firewall")
    page = person.page
    expect(page.get_by_text("This guest is not filtered")).to_be_visible()
    add(page, "rule", {"Macro": ["SSH"]})
    set_option(person, "Firewall", True)
    expect_verdict(page, {"Destination port": "22"}, "Accepted", "rule 0 of")
    expect_verdict(page, {"Destination port": "23"}, "Dropped", "policy")
    open_part(page, "Rules")
    person.remove(table_row(page, "Rules", "SSH"))
    assert "SSH" not in n1.read_file(f"/etc/pve/firewall/{vmid}.fw")
