"""An OpenID realm is added in the browser, and somebody logs in through its provider."""

import os
import re

import pytest
from playwright.sync_api import expect

from tests.real.web.web_forms import fill, look_at, open_dialog, submit, table_row
from tests.support.directories import openid_provider

pytestmark = [pytest.mark.real, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


def test_login_returns_to_its_page_and_a_foreign_response_is_ignored(host, visitor):
    page = visitor.page
    (host.settings.mountpoint / "priv/lock").mkdir(exist_ok=True)
    page.route(re.compile(r"^https?://(?!127\.0\.0\.1)"), lambda route: route.abort())  # the provider's fonts
    with openid_provider(visitor.origin) as options:
        visitor.open("datacenter/realms")
        dialog = open_dialog(page, "Add OpenID realm")
        fill(dialog, {"Name": "sso", "Issuer URL": options["issuer-url"], "Client ID": options["client-id"]})
        fill(dialog, {"Create users at their first login": True})
        dialog.get_by_label("Client key").fill(options["client-key"])
        submit(dialog, "Save")
        expect(table_row(page, "Realms", "sso")).to_contain_text("OpenID Connect")
        page.context.clear_cookies()
        page.goto(f"{visitor.origin}/?state=theirs&code=theirs#/datacenter/search")
        expect(page.get_by_text("That login was not begun in this tab")).to_be_visible()
        visitor.go("datacenter/guests")
        page.get_by_label("Realm").select_option("sso")
        expect(page.get_by_label("Password")).to_have_count(0)
        page.get_by_role("button", name="Log in at the provider").click()
        page.locator("[name=login]").fill("ann")
        page.locator("[name=password]").fill("any")
        page.get_by_role("button", name="Sign-in").click()
        page.get_by_role("button", name="Continue").click()
        expect(page.get_by_role("button", name="ann@sso")).to_be_visible()
        assert page.url == f"{visitor.origin}/#/datacenter/guests"


def test_admin_tests_a_login_and_stays_logged_in(host, visitor):
    page = visitor.page
    page.route(re.compile(r"^https?://(?!127\.0\.0\.1)"), lambda route: route.abort())
    (host.settings.mountpoint / "priv/lock").mkdir(exist_ok=True)
    with openid_provider(visitor.origin) as options:
        options |= {"autocreate": "1", "groups-claim": "groups"}
        lines = "".join(f"\t{key} {value}\n" for key, value in options.items())
        (host.settings.mountpoint / "domains.cfg").write_text(f"openid: trial\n{lines}")
        visitor.open("datacenter/realms")
        table_row(page, "Realms", "trial").get_by_role("button").last.click()
        page.get_by_role("menuitem", name="Test login").click()
        page.get_by_role("button", name="Go to the provider").click()
        page.locator("[name=login]").fill("ben")
        page.locator("[name=password]").fill("any")
        page.get_by_role("button", name="Sign-in").click()
        page.get_by_role("button", name="Continue").click()
        result = page.get_by_role("dialog", name="Result of the login test")
        for text in ("ben@trial would log in", "group 'no good' is ignored", "ben@example.test"):
            expect(result).to_contain_text(text)
        look_at(visitor, "openid-login-test")
        result.get_by_role("button", name="Close").last.click()
        expect(page.get_by_role("button", name="root@pam")).to_be_visible()
