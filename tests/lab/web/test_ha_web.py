"""The HA pages in a browser, on real nodes: the failure preview, the fence test and confirm-off."""

import pytest
from playwright.sync_api import expect

from lab.nodes.bmc import PASSWORD, USER, Bmc
from tests.lab.ha.support_ha import NODE_FAILURE, ha_cluster
from tests.lab.web.support_web import Person, browser_in
from tests.real.web.web_forms import fill, open_dialog, row_action, submit, table_row

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


@pytest.fixture(scope="module")
def ha(laboratories, tmp_path_factory):
    with ha_cluster(laboratories, tmp_path_factory.mktemp("ha"), token=None) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def vm(ha):
    """A managed VM on n3, beside one that has a local disk. n1 is the master."""
    n1, _, n3 = ha.nodes
    vm = ha.add_vm(100, n3, name="web")
    ha.add_vm(101, n3, name="db", virtio0="local:0.01")
    ha.make_master(n1)
    return vm


@pytest.fixture
def person(ha, vm, tmp_path):
    """Logged in on n2, which is not the master."""
    with browser_in(ha.lab, tmp_path) as browser:
        person = Person(browser, ha.nodes[1])
        person.open()
        person.log_in()
        yield person
        assert person.faults == []


def test_preview_shows_targets_blockers_and_loss_of_quorum(person):
    page = person.page
    person.go("datacenter/ha-preview")
    fill(page, {"n3": True})
    expect(page.get_by_text("1 guest restarted, 1 guest down")).to_be_visible()
    expect(table_row(page, "Affected guests", "vm:100 (web)")).to_contain_text("n3 → n")
    expect(table_row(page, "Affected guests", "vm:101 (db)")).to_contain_text("has local disks")
    expect(table_row(page, "Remaining nodes", "iB of").first).to_be_visible()
    person.picture("42-ha-what-if")

    fill(page, {"n2": True})
    expect(table_row(page, "Affected guests", "vm:100 (web)")).to_contain_text("stays down")
    expect(table_row(page, "Affected guests", "vm:100 (web)")).to_contain_text("quorum")
    person.picture("42-ha-what-if-quorum")


def test_fence_test_reports_a_wrong_password_then_the_power_state(ha, person, allow_warnings):
    allow_warnings("Unable to obtain correct plug status")  # the agent, about the wrong password
    page, bmc = person.page, Bmc(ha.lab.record, "n3")
    bmc.start()
    person.go("datacenter/ha-fencing")
    dialog = open_dialog(page, "Add device")
    fill(dialog, {"Name": "bmc3", "Agent": ["fence_ipmilan"], "ip": bmc.address, "username": USER})
    fill(dialog, {"password": "mistyped", "lanplus": ["1"], "Add an option": ["cipher"], "cipher": "3"})
    fill(dialog, {"Node 1": ["n3"]})
    submit(dialog, "Add")
    page.get_by_role("button", name="Test: n3").click()
    failure = page.get_by_role("status").filter(has_text="bmc3 did not report the power state of n3")
    expect(failure).to_contain_text("fence_ipmilan")
    expect(page.get_by_role("main")).not_to_contain_text("mistyped")
    person.picture("42-ha-fence-test-failed")

    dialog = row_action(page, "bmc3", "Edit")
    fill(dialog, {"password": PASSWORD})
    submit(dialog, "OK")
    page.get_by_role("button", name="Test: n3").click()
    expect(page.get_by_text("bmc3 reports that n3 is on")).to_be_visible()
    person.picture("42-ha-fence-test")
    assert bmc.commands() == []


def test_confirm_off_is_recorded_and_the_status_follows_the_recovery(ha, vm, person, allow_warnings):
    allow_warnings(NODE_FAILURE)
    allow_warnings(r"pve-ha-crm\S*: .*vm:101.*no recovery node")
    page, n3 = person.page, ha.nodes[2]
    person.go("datacenter/ha")
    expect(table_row(page, "HA resources", "vm:100 (web)")).to_contain_text("n3")
    n3.power_cut()
    expect(table_row(page, "HA nodes", "n3")).to_contain_text("offline")
    dialog = row_action(page, "n3", "Confirm off")
    fill(dialog, {"I have verified that n3 is powered off": True})
    fill(dialog, {"Type the node's name, n3, to confirm": "n3"})
    submit(dialog, "Confirm off")

    owner, _ = vm.wait_for_failover(n3)
    vm.verify(owner)
    expect(table_row(page, "HA resources", "vm:100 (web)")).to_contain_text(owner.name)
    expect(table_row(page, "HA resources", "vm:101 (db)")).to_contain_text("has local disks")
    expect(table_row(page, "HA nodes", "n3")).to_contain_text("confirmed off by root@pam")
    person.picture("42-ha-confirmed-off")
