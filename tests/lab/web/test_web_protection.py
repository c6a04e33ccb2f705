"""From red to green in a browser, on three real nodes. The tests run in order."""

import pytest
from playwright.sync_api import expect

from lab.guests.debian_container import ensure_busybox_template
from lab.storage.shared import share
from tests.real.web.web_forms import fill, open_dialog, row_action, submit, table_row
from tests.support.web import guest_tasks as shared
from tests.support.web.guest_tasks import PASSWORD, TASK_MS, look_at, tree_row

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

browser, log_in = shared.browser, shared.log_in  # fixtures

VM = "--kvm 0 --memory 32 --vga none --scsi0 local:0.01 --start 1"
SETUP = f"""
pvesm set local --content images,rootdir
pvesm add dir backups --path /mnt/backups --shared 1 --content backup
pvesh create /pools --poolid dev
pvesh create /access/users --userid pat@pve --password '{PASSWORD}'
pvesh set /access/acl --path /pool/dev --users pat@pve --roles PVEVMAdmin
pveum user modify root@pam --email admin@example.org
qm create 100 --name shop --tags prod --pool dev {VM}
ha-manager add vm:100
"""


@pytest.fixture(scope="module")
def lab(laboratories, tmp_path_factory):
    """HA manages VM 100, which has a local disk and no replica. No node can send mail."""
    template = ensure_busybox_template()
    with laboratories.cluster(nodes=3, token=None) as lab:
        n1, n2, n3 = lab.nodes
        share(tmp_path_factory.mktemp("backups"), lab.nodes, "/mnt/backups")
        share(template.parent, [n3], "/mnt/templates")
        n1.run(["sh", "-ec", SETUP], timeout=600)
        n2.run(f"qm create 101 --name db --tags prod {VM}".split(), timeout=300)
        container = "--hostname wiki --rootfs local:0.05 --memory 64 --ostype unmanaged --start 1"
        n3.run(f"pct create 102 /mnt/templates/{template.name} {container}".split(), timeout=300)
        yield lab


@pytest.fixture(autouse=True)
def _wait_for_reports(log_in, allow_warnings):
    expect.set_options(timeout=TASK_MS)
    allow_warnings("could not notify via|:vzdump:|space of storage")


def finding(page, text):
    return page.get_by_role("list", name="Findings").get_by_role("listitem").filter(has_text=text)


def sign(within, state):
    return within.get_by_role("img", name=state, exact=True)


def test_ha_guest_that_would_stay_down_is_marked_and_can_be_muted(log_in):
    person = log_in("root", "datacenter/ha")
    page = person.page
    resource = table_row(page, "HA resources", "vm:100")
    expect(resource).to_contain_text("stays down")
    expect(resource.locator(".pf-m-warning")).to_have_text("started")
    expect(sign(tree_row(page, 100), "error")).to_be_visible()
    look_at(person, "protection-ha")

    person.go("datacenter/summary")
    row = finding(page, "VM 100 (shop)")
    row.get_by_role("button", name="Details").click()
    dialog = open_dialog(page, "Mute")
    fill(dialog, {"Reason": "until the new disks arrive"})
    submit(dialog, "Mute")
    expect(row).to_contain_text("Muted by root@pam")
    expect(tree_row(page, 100).get_by_role("img")).to_have_count(0)
    row.get_by_role("button", name="Unmute").click()
    expect(sign(row, "error")).to_be_visible()
    page.get_by_role("link", name="2 without HA").click()
    expect(table_row(page, "Protection of guests", "no HA")).to_have_count(2)


def test_pool_user_sees_only_own_findings_and_cannot_change_them(log_in):
    person = log_in("pool-admin")
    page = person.page
    expect(page.get_by_role("heading", name="1 error needs attention")).to_be_visible()
    look_at(person, "protection-limited")
    page.get_by_role("link", name="Open protection").click()
    expect(page.get_by_role("region", name="Protection")).to_contain_text("stays down")
    page.get_by_role("button", name="Details").click()
    for action in ("Mute", "Protect"):
        expect(page.get_by_role("button", name=action)).to_have_count(0)
    look_at(person, "protection-limited-guest")


def test_dialog_protects_a_guest_with_a_local_disk(log_in):
    person = log_in("root", "guest/qemu/101")
    page = person.page
    dialog = open_dialog(page, "Protect")
    fill(dialog, {"Maximum data loss": ["15m"], "Back up to": ["backups"], "n3": True})
    expect(dialog.get_by_role("list", name="Planned steps")).to_contain_text("101-0 to n3")
    look_at(person, "protection-dialog")
    dialog.get_by_role("button", name="Protect", exact=True).click()
    expect(dialog).to_contain_text("TASK ", timeout=2 * TASK_MS)
    expect(dialog).not_to_contain_text("TASK ERROR", timeout=1)
    page.keyboard.press("Escape")
    expect(sign(page.get_by_role("region", name="Protection"), "OK")).to_have_count(2)
    look_at(person, "protection-guest")


def test_target_shows_that_it_cannot_deliver_and_then_its_delivery(lab, log_in):
    person = log_in("root")
    page = person.page
    page.get_by_role("link", name="Open notifications").first.click()
    target = table_row(page, "Notification targets", "mail-to-root")
    expect(target).to_contain_text("sendmail")
    look_at(person, "protection-targets")
    n1, n2, n3 = lab.nodes
    for node in lab.nodes:
        node.write_file("/usr/sbin/sendmail", "#!/bin/sh\ncat > /dev/null; test ! -e /root/refuse\n")
        node.run(["chmod", "+x", "/usr/sbin/sendmail"])
    n2.write_file("/root/refuse", "")
    for node in lab.nodes:
        node.run(
            ["pvesh", "create", "/cluster/notifications/targets/mail-to-root/test"], check=node in (n1, n3)
        )
    expect(target).to_contain_text("ago on n2")
    n2.run(["rm", "/root/refuse"])
    row_action(page, "mail-to-root", "Test from n2")
    expect(sign(target, "OK")).to_be_visible()

    person.go("datacenter/summary")
    expect(page.get_by_role("link", name="1 protected")).to_be_visible()
    expect(finding(page, "Open notifications")).to_have_count(0)


def test_failed_job_shows_its_result_and_unprotect_removes_what_protect_added(lab, log_in):
    job = "--id broken --vmid 100 --storage backups --schedule minutely --script /usr/bin/false"
    lab.nodes[0].run(f"pvesh create /cluster/backup {job}".split())
    person = log_in("root", "datacenter/backup")
    page = person.page
    expect(sign(table_row(page, "Backup jobs", "broken"), "error")).to_be_visible()
    look_at(person, "protection-jobs")
    person.go("datacenter/summary")
    expect(page.get_by_role("region", name="Failed tasks")).to_contain_text("Backup")

    person.go("guest/qemu/101")
    submit(open_dialog(page, "Unprotect"), "Unprotect")
    expect(page.get_by_role("region", name="Protection")).to_contain_text("removed from HA")
    expect(page.get_by_role("region", name="Protection")).to_contain_text("it stays down (no HA)")
