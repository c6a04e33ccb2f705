"""Runs docs/guide/directories.md against OpenLDAP on n2; then its job, its findings and the web interface."""

import json

import pytest
from playwright.sync_api import expect

from lab import wait_for
from lab.cluster import form_cluster, wait_api
from tests.lab.guide import PAGES, perform, read_guide
from tests.lab.ha.support_health import findings, sh, wait_codes
from tests.lab.web.support_web import Person
from tests.real.web.web_forms import fill, open_dialog, row_action, submit, table_row
from tests.support.cluster.doctor_advice import repair
from tests.support.directories import BASE, READER, READER_PASSWORD, group, member, person, server_files
from tests.support.web import guest_tasks as shared
from tests.support.web.guest_tasks import TASK_MS, look_at

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

browser, log_in = shared.browser, shared.log_in  # fixtures

SERVE = "systemd-run --unit ldap slapd -d 0 -f /srv/ldap/slapd.conf -h ldaps:///"
FAILED_SYNC = "auth-realm-sync|authentication failure"


@pytest.fixture(scope="module")
def lab(laboratories, tmp_path_factory):
    with laboratories.lab(nodes=2, packages=("slapd",)) as lab:
        form_cluster(lab, token=None, resting=True)
        n1, n2 = lab.nodes
        place = tmp_path_factory.mktemp("ldap") / "files"
        entries = person("ann", "ann's") + person("ben") + group("ops", member("ann"))
        server_files(place, entries, n2.address(), "/srv/ldap")
        sh(n2, "mkdir /srv/ldap")
        for file in place.iterdir():
            n2.write_file(f"/srv/ldap/{file.name}", file.read_text())
        sh(n2, f"slapadd -f /srv/ldap/slapd.conf -l /srv/ldap/entries.ldif; {SERVE}")
        wait_for(lambda: sh(n2, "ss -Hltn sport 636"), timeout=60, what="slapd")
        n1.write_file("/root/ldap-ca.pem", (place / "tls.pem").read_text())
        n1.write_file("/root/bind-password", f"{READER_PASSWORD}\n")
        wait_api(n1)
        yield lab


def runs(node):
    listing = "pvenode task list --typefilter auth-realm-sync --output-format json"
    return [task["starttime"] // 60 for task in json.loads(sh(node, listing))]


def test_guide_and_its_job(lab, allow_warnings):
    allow_warnings(FAILED_SYNC)
    n1, n2 = lab.nodes
    list(perform(lab, read_guide(PAGES / "directories.md")))
    assert "PVE:ann@corp:" in sh(n2, 'echo "ann\'s" | pveum ticket ann@corp')
    sh(n2, "echo secret | pveum ticket ann@corp", fails=True)
    sh(n1, "pveum user add left@corp")
    wait_for(lambda: "left@corp" not in sh(n1, "pveum user list"), timeout=180, period=3, what="the job")
    assert not [each for each in findings(n1).values() if each["code"].startswith("REALM")]
    sh(n2, "systemctl stop ldap; pveum realm modify corp --verify 0")
    wait_codes(n1, "REALM_SYNC_FAILED", "REALM_INSECURE")
    assert "ben@corp" in sh(n1, "pveum user list")
    sh(n2, f"pvesh delete /cluster/jobs/realm-sync/corp; {SERVE}")
    minutes = runs(n1)[:-1] + runs(n2)  # the oldest is the guide's own
    assert len(minutes) == len(set(minutes)) >= 2
    repair(lab.nodes, n1, "REALM_INSECURE")


def test_realm_is_added_synced_and_used_in_the_browser(lab, log_in, browser):
    admin = log_in("root", "datacenter/realms")
    page = admin.page
    dialog = open_dialog(page, "Add realm")
    fill(dialog, {"Name": "web", "Server": lab.nodes[1].address(), "Base DN": BASE, "Bind user": READER})
    dialog.get_by_label("Bind password").fill(READER_PASSWORD)
    dialog.get_by_role("button", name="Save").click()
    expect(dialog).to_contain_text("certificate verify failed")
    look_at(admin, "realm-dialog")
    fill(dialog, {"CA file": "/root/ldap-ca.pem"})
    submit(dialog, "Save")
    fill(row_action(page, "web", "Directory"), {"User filter": "uid=ann"})
    submit(dialog, "Save")
    fill(open_dialog(page, "Add sync job"), {"Name": "nightly", "Realm": ["web"]})
    submit(dialog, "Save")
    expect(table_row(page, "Sync jobs", "nightly")).to_contain_text("daily")
    look_at(admin, "realms")
    row_action(page, "web", "Sync").get_by_role("button", name="Sync", exact=True).click()
    expect(page.get_by_text("adding user 'ann@web'")).to_be_visible(timeout=TASK_MS)
    assert "ben@web" not in sh(lab.nodes[0], "pveum user list")
    user = Person(browser, lab.nodes[0])
    try:
        user.open("#/")
        user.log_in("ann's", "ann", "web")
    finally:
        user.context.close()
