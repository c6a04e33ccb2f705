"""Runs docs/guide/certificates.md against Pebble and Knot on n3; then failures, renewal and the browser."""

import json
import re

import pytest
from playwright.sync_api import expect

from lab import wait_for
from lab.cluster import form_cluster, wait_api
from tests.lab.api.support_acme import (
    BOUND_DIRECTORY,
    DIRECTORY,
    EXTERNAL_ACCOUNT,
    LIFETIME,
    PACKAGES,
    ensure_hooks,
    start_authority,
)
from tests.lab.guide import PAGES, perform, read_guide
from tests.lab.ha.support_health import findings, sh, wait_codes
from tests.real.web.web_forms import fill, open_dialog, row_action, submit, table_row
from tests.support.web import guest_tasks as shared
from tests.support.web.guest_tasks import TASK_MS, look_at

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

browser, log_in = shared.browser, shared.log_in  # fixtures

FAILED_TASK = "end task .*:acme"
PAIR = "cat /etc/pve/local/pveproxy-ssl.pem /etc/pve/local/pveproxy-ssl.key | sha256sum"


@pytest.fixture(scope="module")
def lab(laboratories):
    """n1 and n2 are a cluster with certificates, as the guide leaves them."""
    with laboratories.lab(nodes=3, packages=PACKAGES, seen={str(ensure_hooks()): "/srv/hooks"}) as lab:
        n1, n2, n3 = lab.nodes
        form_cluster(lab, ["n1", "n2"], token=None, resting=True)
        start_authority(n3, [n1, n2])
        for node in (n1, n2):
            wait_api(node)
        list(perform(lab, read_guide(PAGES / "certificates.md")))
        yield lab


def served(node):
    show = "openssl x509 -noout -issuer -serial -ext subjectAltName"
    return sh(node, f"openssl s_client -connect 127.0.0.1:8006 </dev/null 2>/dev/null | {show}")


def records(lab, name):
    return sh(lab.node("n3"), f"dig +short @127.0.0.1 TXT _acme-challenge.{name}.example.org")


def test_guide_leaves_certificates_and_nothing_else(lab):
    n1, n2, _ = lab.nodes
    assert re.search(r"Pebble.*DNS:n1\.example\.org", served(n1), re.DOTALL)
    assert {*re.findall(r"DNS:([^,\s]+)", served(n2))} == {"n2.example.org", "*.pve.example.org"}
    assert records(lab, "n2") == records(lab, "pve") == sh(n1, "ss -Hltn sport 80") == ""
    assert sh(n2, "find /tmp -name 'pve-acme-*'") == ""
    assert {*json.loads(n1.read_file("/etc/pve/priv/acme/default"))} == {
        *("key", "location", "account", "directory", "tos")
    }
    assert "PRIVATE" not in sh(n1, "pvenode acme account info")
    assert "exists already" in sh(n1, "pvenode acme cert order", fails=True)


def test_failed_orders_name_the_cause_and_keep_the_certificate(lab, allow_warnings):
    allow_warnings(FAILED_TASK)
    n1 = lab.node("n1")
    before = sh(n1, PAIR)

    def refusal(setup):
        return sh(n1, f"{setup}; pvenode acme cert order --force", fails=True)

    assert "must accept TCP port 80" in refusal("pvenode config set --acmedomain1 elsewhere.example.org")
    assert "twice" in refusal("pvenode config set --acmedomain1 N1.example.org")
    assert "needs a DNS plugin" in refusal("pvenode config set --acmedomain1 '*.example.org'")
    n1.write_file("/root/bad.env", 'export NSUPDATE_KEY="/no/secret$(touch /tmp/ran)"\r\n')
    sh(n1, "pvenode acme plugin add dns bad --api nsupdate --data /root/bad.env")
    output = refusal("pvenode config set --acmedomain1 a.example.org,plugin=bad")
    assert "key [hidden] is unreadable" in output
    assert "the DNS hook 'nsupdate' of plugin 'bad' failed" in output
    sh(n1, "test ! -e /tmp/ran")
    assert "TXT record" in refusal(
        "pvenode config set --acmedomain1 a.example.org,plugin=office,alias=b.example.org"
    )
    assert records(lab, "b") == ""
    sh(n1, "pvenode config set --delete acmedomain1; systemd-run --unit web python3 -m http.server 80")
    wait_for(lambda: sh(n1, "ss -Hltn sport 80"), timeout=60, what="the other web server")
    assert "stop the program that uses it" in refusal("true")
    sh(n1, "systemctl stop web")
    assert sh(n1, PAIR) == before
    sh(n1, "pvenode config set --acmedomain1 delegated.example.org,plugin=office,alias=other.example.org")
    sh(n1, "pvenode acme cert order --force; pvenode config set --delete acmedomain1")
    assert "DNS:delegated.example.org" in served(n1)
    assert "not due until" in sh(n1, "pvenode acme cert renew", fails=True)


def test_stopped_order_removes_its_record_and_blocks_no_other(lab, allow_warnings):
    allow_warnings(FAILED_TASK)
    n2 = lab.node("n2")
    sh(
        n2,
        "pvenode acme plugin set office --validation-delay 900; systemd-run pvenode acme cert order --force",
    )
    wait_for(lambda: records(lab, "n2") + records(lab, "pve"), timeout=120, what="the record")
    assert "another task" in sh(n2, "pvenode acme cert renew --force", fails=True)
    (task,) = json.loads(sh(n2, "pvenode task list --source active --output-format json"))
    sh(
        n2,
        f"pvesh delete /nodes/n2/tasks/{task['upid']}; pvenode acme plugin set office --validation-delay 1",
    )
    assert records(lab, "n2") + records(lab, "pve") == ""
    sh(n2, "pvenode acme cert renew --force")


def test_daily_job_reports_a_failure_and_renews_without_affecting_members_or_tokens(lab, allow_warnings):
    allow_warnings(f"{FAILED_TASK}|pve-acme-renewal|pve-daily-update")
    n1, n2, n3 = lab.nodes
    daily = "systemctl start pve-daily-update || true"  # the template indexes are out of reach
    sh(n2, f"pvenode acme cert renew --force; {daily}")
    before, token = served(n2), re.search(r"QUORATE1\.\S+", sh(n2, "pvecm token create"))[0]
    assert "renewing" not in sh(n2, "journalctl -u pve-daily-update")
    sh(n2, "mv /etc/acme-tsig.key /root")
    due = f"openssl x509 -checkend {LIFETIME // 3 - 2} -in /etc/pve/local/pveproxy-ssl.pem || true"
    wait_for(lambda: "will expire" in sh(n2, due), timeout=2 * LIFETIME, period=3, what="the last third")
    sh(n2, daily)
    wait_codes(n1, "CERTIFICATE_NOT_RENEWED")
    assert served(n2) == before
    sh(n2, f"mv /root/acme-tsig.key /etc; {daily}")
    wait_for(lambda: served(n2) != before, timeout=180, period=2, what="the renewal")
    codes = lambda: {each["code"] for each in findings(n1).values()}  # noqa: E731
    wait_for(
        lambda: "CERTIFICATE_NOT_RENEWED" not in codes(), timeout=180, period=3, what="the finding's end"
    )
    # As between the installation and the reload: the file is not what the web server shows
    sh(n2, "cp /etc/pve/nodes/n1/pveproxy-ssl.* /etc/pve/local")
    secret = json.loads(sh(n1, "pveum user token add root@pam test --privsep 0 --output-format json"))[
        "value"
    ]
    call = f"curl -skf -H 'Authorization: PVEAPIToken=root@pam!test={secret}'"
    assert "uptime" in sh(n1, f"{call} https://127.0.0.1:8006/api2/json/nodes/n2/status")
    assert "CERTIFICATE_NOT_SERVED node/n2" in sh(n1, "pvecm health --refresh", fails=True)
    sh(n2, "pvenode acme cert renew --force")
    assert "CERTIFICATE_NOT_SERVED" not in sh(n1, "pvecm health --refresh || true")
    n3.run(["pvecm", "add", "--token", "-"], input=f"{token}\n", timeout=300)
    assert "n3" in sh(n1, "pvecm nodes")


def test_accounts_by_prompts_and_with_an_external_account(lab, allow_warnings):
    allow_warnings(FAILED_TASK)
    n1, (kid, key) = lab.node("n1"), EXTERNAL_ACCOUNT
    register = "pvenode acme account register bound a@example.org"
    assert "not accepted" in sh(n1, f"echo n | {register} --directory {BOUND_DIRECTORY}", fails=True)
    answers = f"printf '2\\n{BOUND_DIRECTORY}\\ny\\n{kid}\\n%s\\n'"
    assert "unable to register" in sh(n1, f"{answers} {key[:-4]}AAAA | {register}", fails=True)
    sh(n1, f"{answers} {key} | {register}; pvenode acme account update bound --contact b@example.org")
    sh(n1, "pvenode acme account update bound")
    assert "mailto:b@example.org" in sh(n1, "pvenode acme account info bound --output-format json")
    sh(n1, "pvenode acme account deactivate bound")
    assert json.loads(sh(n1, "pvenode acme account list --output-format json")) == [{"name": "default"}]
    untrusted = DIRECTORY.replace("ca.example.org", lab.node("n3").address())
    assert "certificate verify failed" in sh(n1, f"{register} --directory {untrusted}", fails=True)


def test_certificate_is_revoked_and_ordered_in_the_browser(lab, log_in):
    n1 = lab.node("n1")
    sh(
        n1,
        "pvenode acme cert renew --force; pvenode acme cert revoke; pvenode config set --delete acmedomain0",
    )
    assert "Pebble" not in served(n1)
    admin = log_in("root", "datacenter/acme")
    page = admin.page
    dialog = open_dialog(page, "Register account")
    fill(dialog, {"Name": "web", "Email": "web@example.org", "ACME directory": DIRECTORY})
    dialog.get_by_role("button", name="Continue").click()
    dialog.get_by_label("I accept").check()
    look_at(admin, "acme-account")
    dialog.get_by_role("button", name="Register").click()
    expect(page.get_by_text("registered ACME account 'web'")).to_be_visible(timeout=TASK_MS)
    page.keyboard.press("Escape")
    dialog = row_action(page, "office", "Edit")
    expect(dialog).to_contain_text("File path to TSIG key")
    expect(dialog.get_by_label("Variables")).to_have_value(re.compile("NSUPDATE_SERVER=ns.example.org"))
    look_at(admin, "acme-plugin")
    submit(dialog, "Save")
    expect(table_row(page, "ACME accounts", "web")).to_be_visible()
    look_at(admin, "acme")
    admin.open("#/node/n1/certificates")
    fill(open_dialog(page, "Choose account"), {"Account": ["web"]})
    submit(dialog, "Save")
    fill(open_dialog(page, "Add domain"), {"Domain": "ui.example.org", "Challenge": ["office"]})
    submit(dialog, "Add")
    expect(table_row(page, "ACME domains", "ui.example.org")).to_contain_text("web")
    look_at(admin, "acme-node")
    open_dialog(page, "Order certificate").get_by_role("button", name="Order", exact=True).click()
    expect(page.get_by_text("the certificate is installed")).to_be_visible(timeout=TASK_MS)
    assert "DNS:ui.example.org" in served(n1)
