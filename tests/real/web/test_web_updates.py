"""A node's Updates tab in a browser, with the real APT on a repository in a directory."""

import os

import pytest
from playwright.sync_api import expect

from tests.real.api.api_host import PASSWORDS, ApiHost
from tests.real.web.web_forms import check_layout, open_dialog, table_row
from tests.support.apt_repository import publish, stanza

pytestmark = [pytest.mark.real, pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

DIRECTORIES = (
    "etc/apt/sources.list.d etc/apt/preferences.d etc/apt/apt.conf.d var/lib/apt/lists/partial"
    " var/cache/apt/archives/partial var/lib/dpkg repo/changelogs/q/quorate"
)


@pytest.fixture(scope="module")
def host():
    host = ApiHost()
    root = host.root
    for name in DIRECTORIES.split():
        (root / name).mkdir(parents=True)
    (root / "apt.conf").write_text(f'Dir "{root}/";\nAPT::Sandbox::User "root";\n')
    (root / "etc/apt/sources.list").write_text(f"deb [trusted=yes] copy:{root}/repo ./\n")
    (root / "var/lib/dpkg/status").write_text(stanza("quorate", "1.0", Status="install ok installed"))
    (root / "repo/changelogs/q/quorate/quorate_2.0").write_text(
        "quorate (2.0-1) stable\n\n  * <b>Faster</b>.\n"
    )
    publish(host.settings, ("quorate", "2.0", ""))
    environment = {"APT_CONFIG": f"{root}/apt.conf", "DPKG_ADMINDIR": f"{root}/var/lib/dpkg"}
    host.extra = f"import os; os.environ.update({environment!r})"
    with host:
        yield host


def test_refresh_lists_updates_with_their_changelog(visitor, host):
    page = visitor.page
    visitor.open(f"node/{host.node}/updates")
    expect(page.get_by_text("There were no updates")).to_be_visible()
    page.get_by_role("button", name="Refresh package lists").click()
    expect(table_row(page, "Available updates", "quorate")).to_contain_text("2.0")
    check_layout(visitor, "updates")
    page.emulate_media(color_scheme="dark")
    visitor.picture("updates-dark")
    expect(open_dialog(page, "Changelog: quorate")).to_contain_text("<b>Faster</b>")
    check_layout(visitor, "updates-changelog")


def test_auditor_has_no_updates_tab(visitor, host):
    page = visitor.page
    with page.expect_response("**/access/permissions*"):
        visitor.open(f"node/{host.node}/updates", host.login("alice@pve", PASSWORDS["alice"]))
    expect(page.get_by_role("heading", name="Now")).to_be_visible()
    page.get_by_role("tab", name="System", exact=True).click()
    expect(page.get_by_role("tab", name="Services")).to_be_visible()
    expect(page.get_by_role("tab", name="Updates")).to_have_count(0)
