"""A VM's summary and the consoles in a browser, on a node with a real QEMU."""

import os
import re
import socket

import pytest
from playwright.sync_api import expect

from tests.real.api.api_host import PASSWORDS
from tests.real.filesystem.pmxcfs_world import NODE
from tests.real.web.web_forms import check_layout, fill, open_dialog, submit
from tests.real.web.web_vm_node import VMS, browser as browser, host as host

pytestmark = [pytest.mark.real, pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

PRINTABLE = "".join(map(chr, range(32, 127)))


def start_vm(host, vmid, **options):
    disk = f"local:0,import-from={host.add_image('echo.raw')}"
    common = {"memory": "32", "kvm": "0", "virtio0": disk, "serial0": "socket", "start": "1"}
    host.call("POST", VMS, vmid=str(vmid), **common, **options)


def user_with(host, role, vmid):
    host.call("PUT", "/access/acl", path=f"/vms/{vmid}", roles=role, users="bob@pve")
    return host.login("bob@pve", PASSWORDS["bob"])


def copy(page, text):
    page.evaluate("text => navigator.clipboard.writeText(text)", text)


def click(page, button):
    page.get_by_role("button", name=button, exact=True).click()


def test_notes_keep_line_breaks_stay_text_and_notice_a_conflict(host, visitor):
    page = visitor.page
    visitor.open("guest/qemu/100", user_with(host, "PVEVMAdmin", 100))
    dialog = open_dialog(page, "Edit notes")
    fill(dialog, {"Notes": "Shop <b>frontend</b>\nOwner: **Zoë**"})
    host.call("PUT", f"{VMS}/100/config", description="Written meanwhile")
    click(page, "Save")
    expect(dialog.get_by_role("alert")).to_contain_text("Written meanwhile")
    submit(dialog, "Save")
    notes = page.get_by_role("region", name="Notes")
    expect(notes).to_contain_text("Owner")
    assert "Shop <b>frontend</b>\nOwner: Zoë" in notes.inner_text()
    fill(open_dialog(page, "Edit notes"), {"Notes": ""})
    submit(dialog, "Save")
    expect(notes).to_contain_text("There are no notes.")
    assert "description" not in host.call("GET", f"{VMS}/100/config")


def test_summary_shows_graphs_and_the_agents_addresses(host, visitor):
    page = visitor.page
    visitor.open("guest/qemu/100", host.login("alice@pve", PASSWORDS["alice"]))
    expect(page.get_by_role("img", name=re.compile(r"^CPU: CPU usage \d"))).to_be_visible()
    expect(page.get_by_role("region", name="Status")).to_contain_text("not managed")
    expect(page.get_by_role("region", name="Notes")).to_contain_text("There are no notes.")
    expect(page.get_by_role("button", name="Edit notes")).to_have_count(0)

    start_vm(host, 200, agent="1")
    visitor.go("guest/qemu/200")
    addresses = page.get_by_role("region", name="IP addresses")
    expect(addresses).to_contain_text("lack qemu-guest-agent")
    # The guest is a boot sector, which has no agent
    nics = [
        {"name": name, "ip-addresses": [{"ip-address": address}]}
        for name, address in (("lo", "127.0.0.1"), ("eth0", "2001:db8::5"), ("eth0", "10.0.0.5"))
    ]
    visitor.answer(f"{VMS}/200/agent/network-get-interfaces", {"result": nics})
    page.reload()
    expect(addresses.get_by_role("listitem")).to_have_text(["10.0.0.5 eth0", "2001:db8::5 eth0"])
    check_layout(visitor, "61-summary")
    page.emulate_media(color_scheme="dark")
    check_layout(visitor, "61-summary-dark")


def test_display_types_pasted_text_on_the_full_screen_and_in_its_own_window(host, visitor):
    page = visitor.page
    start_vm(host, 201)
    visitor.open("guest/qemu/201/console", user_with(host, "PVEVMUser", 201))
    expect(page.get_by_text("Connected", exact=True)).to_be_visible()
    check_layout(visitor, "62-display")
    click(page, "Full screen")
    expect(page.get_by_role("button", name="Exit full screen")).to_be_visible()
    display = page.get_by_role("group", name="Display of VM 201")
    assert display.bounding_box()["height"] > 0.85 * page.evaluate("innerHeight")
    copy(page, "naïve")
    click(page, "Paste")
    expect(page.get_by_text('A US keyboard has no key for "ï"')).to_be_visible()
    expect(page.get_by_role("button", name="Send", exact=True)).to_be_disabled()
    visitor.picture("62-display-paste")
    with socket.socket(socket.AF_UNIX) as serial:
        serial.settimeout(60)
        serial.connect(str(host.settings.at("/run/qemu-server/201.serial0")))
        page.get_by_label("Text to paste").fill(f"{PRINTABLE}\n")
        click(page, "Send")
        with serial.makefile("rb") as echoed:
            assert echoed.read(len(PRINTABLE) + 1).decode() == f"{PRINTABLE}\r"
    click(page, "Exit full screen")

    with page.expect_popup() as opened:
        click(page, "Open in window")
    window = opened.value
    expect(window.get_by_text("Connected", exact=True)).to_be_visible()
    expect(window).to_have_title(re.compile("^VM 201"))
    expect(window.get_by_role("tree")).to_have_count(0)
    assert window.evaluate("document.documentElement.scrollHeight - innerHeight") == 0


def test_serial_console_moves_to_its_own_window_and_takes_pasted_text(host, visitor):
    page = visitor.page
    start_vm(host, 202, vga="serial0")
    visitor.open("guest/qemu/202/console", user_with(host, "PVEVMUser", 202))
    expect(page.get_by_role("group", name="Console of VM 202")).to_contain_text("starting serial terminal")
    expect(page.get_by_role("button", name="Paste")).to_be_enabled()
    with page.expect_popup() as opened:
        click(page, "Open in window")
    window = opened.value
    expect(page.get_by_text("The console is open in its own window.")).to_be_visible()
    expect(window.get_by_role("button", name="Paste")).to_be_enabled()
    copy(window, "pasted_text")
    click(window, "Paste")
    expect(window.get_by_role("group", name="Console of VM 202")).to_contain_text("pasted_text")


def test_shell_draws_underscores_and_pastes_without_clipboard_access(host, visitor):
    page = visitor.page
    login = host.settings.login_program
    login.parent.mkdir(exist_ok=True)
    login.write_text("#!/bin/sh\nPS1= exec /bin/sh\n")
    login.chmod(0o755)
    visitor.open(f"node/{NODE}/shell")
    page.evaluate("() => { navigator.clipboard.readText = () => Promise.reject(new Error('denied')) }")
    click(page, "Paste")
    page.get_by_label("Text to paste").fill(
        "seq 200; printf '\\033[?25l%s\\n' '    ' ____; printf x$((80+6))_64\n"
    )
    click(page, "Send")
    terminal = page.get_by_role("group", name=f"Shell on {NODE}")
    expect(terminal).to_contain_text("x86_64")
    rows = terminal.locator(".xterm-rows > div")
    blank, underscores = (rows.nth(rows.count() - back).screenshot() for back in (3, 2))
    assert underscores != blank
    box, last = terminal.bounding_box(), rows.last.bounding_box()
    assert last["y"] + last["height"] <= box["y"] + box["height"]
    check_layout(visitor, "63-shell")
