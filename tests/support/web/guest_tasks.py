"""A lab and browser steps for tests of guests in the web UI."""

import re

import pytest
from playwright.sync_api import expect

from lab.roots.base import ROOT_PASSWORD
from tests.lab.web.support_web import DESK, PATIENCE, PHONE, Person, browser_in

TASK_MS = 240_000.0
PASSWORD = "a long password"
USERS = {"root": (ROOT_PASSWORD, "root", "pam"), "pool-admin": (PASSWORD, "pat", "pve")}


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(nodes=2, token=None) as lab:
        n1 = lab.nodes[0]
        n1.run(["pvesh", "create", "/pools", "--poolid", "dev"])
        n1.run(["pvesh", "set", "/pools", "--poolid", "dev", "--storage", "local"])
        n1.run(["pvesh", "create", "/access/users", "--userid", "pat@pve", "--password", PASSWORD])
        roles = "PVEVMAdmin,PVEDatastoreUser,PVEPoolUser"
        n1.run(["pvesh", "set", "/access/acl", "--path", "/pool/dev", "--users", "pat@pve", "--roles", roles])
        yield lab


@pytest.fixture(scope="module")
def browser(lab, tmp_path_factory):
    with browser_in(lab, tmp_path_factory.mktemp("browser")) as found:
        yield found


@pytest.fixture
def log_in(lab, browser):
    people = []

    def log_in(user, place=""):
        person = Person(browser, lab.nodes[0])
        people.append(person)
        person.open(f"#/{place}")
        person.log_in(*USERS[user])
        return person

    expect.set_options(timeout=PATIENCE)
    yield log_in
    expect.set_options(timeout=None)
    for person in people:
        person.context.close()
        assert person.faults == []


def create_vm(node, *options):
    """Create a VM without an operating system, and return its VMID."""
    vmid = node.run(["pvesh", "get", "/cluster/nextid"]).stdout.strip().strip('"')
    hardware = ["--memory", "32", "--kvm", "0", "--scsi0", "local:0.01,format=qcow2"]
    node.run(["qm", "create", vmid, "--name", f"vm{vmid}", *hardware, *options])
    return vmid


def tree_row(page, vmid):
    return page.get_by_role("treeitem", name=re.compile(rf"^{vmid} "))


def choose(page, vmid, action):
    """Choose from the VM's menu in the tree, and return the dialog that may open."""
    tree_row(page, vmid).click(button="right")
    page.get_by_role("menuitem", name=action, exact=True).click()
    return page.get_by_role("dialog")


def expect_done(page, title):
    expect(page.get_by_role("region", name="Notices")).to_contain_text(f"{title}: done", timeout=TASK_MS)
    expect(page.get_by_role("dialog")).to_have_count(0)


def look_at(person, name):
    """Check accessibility and width, and take pictures on a desktop, in dark mode and on a phone."""
    assert person.barriers() == []
    person.picture(f"{name}-desk")
    person.page.emulate_media(color_scheme="dark")
    person.page.set_viewport_size({"width": PHONE[0], "height": PHONE[1]})
    expect(person.page.locator(".q-tree")).to_have_count(0)
    person.picture(f"{name}-phone-dark")
    assert person.excess() <= 0
    person.page.emulate_media(color_scheme="light")
    person.page.set_viewport_size({"width": DESK[0], "height": DESK[1]})
