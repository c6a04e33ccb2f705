"""A security key is registered and used in a real browser, with Chromium's virtual authenticator."""

import os

import pytest
from playwright.sync_api import expect

from lab.browser import submit_login
from tests.real.web.web_forms import fill, row_action

pytestmark = [pytest.mark.real, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

USER, PASSWORD = "kim@pve", "correct horse"


def plug_in(page):
    devtools = page.context.new_cdp_session(page)
    devtools.send("WebAuthn.enable")
    options = {"protocol": "ctap2", "transport": "usb", "automaticPresenceSimulation": True}
    devtools.send("WebAuthn.addVirtualAuthenticator", {"options": options})


def test_key_serves_every_name_in_its_domain_and_recovery_keys_serve_the_rest(host, root, visitor):
    page = visitor.page
    (host.settings.mountpoint / "priv/lock").mkdir(exist_ok=True)
    assert host.api("POST", "/access/users", root, form={"userid": USER, "password": PASSWORD}).status == 200
    plug_in(page)

    def log_in(name):
        page.context.clear_cookies()
        page.goto(f"https://{name}:{host.port}/#/datacenter/users")
        submit_login(page, "kim", PASSWORD, "pve")

    def begin(button):
        dialog.get_by_role("button", name=button).click()
        dialog.get_by_label("Your password").fill(PASSWORD)

    log_in("n1.pve.localhost")
    dialog = row_action(page, USER, "Second factor")
    begin("Add security key")
    fill(dialog, {"Description": "blue"})
    dialog.get_by_role("button", name="Register").click()
    expect(dialog).to_contain_text("option 'webauthn' has no id")
    assert (
        host.api("PUT", "/cluster/options", root, form={"webauthn": "rp=Lab,id=pve.localhost"}).status == 200
    )
    dialog.get_by_role("button", name="Register").click()
    expect(dialog.get_by_role("row", name="blue")).to_contain_text("Security key")
    begin("Add security key")
    fill(dialog, {"Description": "again"})
    dialog.get_by_role("button", name="Register").click()
    expect(dialog).to_contain_text("registered already")
    visitor.picture("security-key")
    dialog.get_by_role("button", name="Cancel").click()
    begin("Add recovery keys")
    dialog.get_by_role("button", name="Create").click()
    recovery = dialog.get_by_role("textbox", name="Recovery keys").input_value().split()
    dialog.get_by_role("button", name="I have saved them").click()
    expect(dialog.get_by_role("row", name="Recovery keys")).to_be_visible()

    log_in("n2.pve.localhost")
    page.get_by_role("button", name="Use the key").click()
    expect(page.get_by_role("button", name=USER)).to_be_visible()

    log_in("127.0.0.1")
    page.get_by_role("button", name="Use the key").click()
    expect(page.get_by_text("Open this page under a name in pve.localhost")).to_be_visible()
    visitor.picture("security-key-login")
    page.get_by_label("Second factor").select_option("recovery")
    page.get_by_label("Recovery key").fill(recovery[0])
    page.get_by_role("button", name="Confirm").click()
    expect(page.get_by_role("button", name=USER)).to_be_visible()
