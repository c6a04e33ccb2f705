"""The dialog Create VM in a browser, on a node with a real QEMU."""

import os
import re
from urllib.parse import unquote

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from playwright.sync_api import expect

from tests.lab.web.support_web import barriers
from tests.real.api.api_host import PASSWORDS
from tests.real.filesystem.pmxcfs_world import NODE
from tests.real.web.web_forms import check_layout, fill, open_dialog, submit
from tests.real.web.web_vm_node import VMS, browser as browser, host as host

pytestmark = [pytest.mark.real, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

KEY = Ed25519PrivateKey.generate().public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


@pytest.fixture
def bridge(host):
    interfaces = host.settings.at("/etc/network/interfaces")
    before = interfaces.read_text()
    interfaces.write_text(f"{before}\nauto vmbr0\niface vmbr0 inet manual\n\tbridge-ports none\n")
    yield
    interfaces.write_text(before)


@pytest.fixture(autouse=True)
def no_images(host):
    for name in ("template/iso", "import"):
        for file in host.settings.at(f"/var/lib/vz/{name}").iterdir():
            file.unlink()


def open_form(visitor, session=None):
    visitor.open("datacenter/summary", session)
    dialog = open_dialog(visitor.page, "Create VM")
    expect(dialog.get_by_label("VM ID")).not_to_have_value("")
    expect(dialog.get_by_label("Storage")).to_have_value("local")
    return dialog


def create(host, visitor, dialog):
    """Submit, wait until the new VM is selected, and return its config."""
    vmid = dialog.get_by_label("VM ID").input_value()
    submit(dialog, "Create")
    expect(visitor.page.get_by_role("heading", level=1)).to_contain_text(vmid)
    return host.call("GET", f"{VMS}/{vmid}/config") | {"vmid": vmid}


def assert_fits_a_laptop(visitor, dialog, name):
    visitor.page.set_viewport_size({"width": 1440, "height": 900})
    visitor.picture(name)
    body = dialog.locator(".pf-v6-c-modal-box__body")
    assert body.evaluate("body => body.scrollHeight - body.clientHeight") == 0


def test_cloud_image_becomes_a_running_vm_in_one_dialog(host, visitor):
    image = host.add_image("debian-13-genericcloud.raw")
    dialog = open_form(visitor)
    fill(dialog, {"System": ["cloud"], "Name": "app", "Disk image": [image], "Disk size (GiB)": "3"})
    fill(dialog, {"User": "ops", "SSH public keys": f"{KEY} a+b@c\r\n", "IP address": "10.0.0.5/24"})
    fill(dialog, {"Gateway": "10.0.0.1", "Memory (MiB)": "32", "Hardware virtualization (KVM)": False})
    assert_fits_a_laptop(visitor, dialog, "60-create-cloud")
    config = create(host, visitor, dialog)
    expect(visitor.page.get_by_role("treeitem", name=re.compile(r"\(app\)"))).to_contain_text("running")
    config = host.call("GET", f"{VMS}/{config['vmid']}/config")
    assert config["scsi0"].endswith("disk-0.qcow2,discard=on,size=3G")
    assert "cloudinit" in config["scsi1"]
    assert (config["ciuser"], config["ipconfig0"]) == ("ops", "ip=10.0.0.5/24,gw=10.0.0.1")
    assert (unquote(config["sshkeys"]).strip(), config["vga"]) == (f"{KEY} a+b@c", "serial0")


@pytest.mark.long
def test_linux_vm_gets_its_iso_image_vlan_and_processor(host, visitor, bridge):
    image = host.add_image("debian-13.iso")
    dialog = open_form(visitor)
    fill(dialog, {"Name": "linux", "ISO image": [image], "Processor type": ["host"], "VLAN tag": "4095"})
    dialog.get_by_role("button", name="Create", exact=True).click()
    expect(dialog).to_contain_text("A whole number from 1 to 4094.")
    fill(dialog, {"VLAN tag": "20", "Pool": ["web"]})
    assert barriers(visitor.page) == []
    config = create(host, visitor, dialog)
    assert config["net0"].endswith("bridge=vmbr0,tag=20")
    assert config["ide2"].startswith(f"{image},media=cdrom")
    assert (config["cpu"], config["agent"], config["boot"]) == ("host", "1", "order=scsi0;ide2;net0")
    assert int(config["vmid"]) in [row.get("vmid") for row in host.call("GET", "/pools/web")["members"]]


@pytest.mark.long
def test_windows_11_gets_secure_boot_a_tpm_and_the_driver_cd(host, visitor, bridge):
    image, drivers = host.add_image("Win11_24H2.iso"), host.add_image("virtio-win-0.1.271.iso")
    visitor.page.emulate_media(color_scheme="dark")
    dialog = open_form(visitor)
    fill(dialog, {"System": ["windows"], "ISO image": [image]})
    expect(dialog.get_by_label("Driver CD")).to_have_value(drivers)
    assert_fits_a_laptop(visitor, dialog, "60-create-windows")
    assert barriers(visitor.page) == []

    firmware = host.settings.at("/usr/share/OVMF")
    firmware.unlink()
    try:
        dialog.get_by_role("button", name="Create", exact=True).click()
        expect(dialog.get_by_role("alert")).to_contain_text("ovmf")  # the task failed, and the form is kept
    finally:
        firmware.symlink_to("/usr/share/OVMF")
    config = create(host, visitor, dialog)
    assert (config["ostype"], config["bios"], config["memory"]) == ("win11", "ovmf", "4096")
    assert "q35" in config["machine"]
    assert "pre-enrolled-keys=1" in config["efidisk0"]
    assert "version=v2.0" in config["tpmstate0"]
    assert config["scsi0"].endswith("size=64G")
    assert config["ide0"].startswith(drivers)


@pytest.mark.long
def test_pool_admin_creates_and_starts_a_vm_in_the_pool(host, visitor):
    image = host.add_image("cloud.raw")
    for path, role in (("/pool/web", "PVEVMAdmin"), ("/storage/local", "PVEDatastoreUser")):
        host.call("PUT", "/access/acl", path=path, roles=role, users="bob@pve")
    dialog = open_form(visitor, host.login("bob@pve", PASSWORDS["bob"]))
    expect(dialog.get_by_label("Pool").get_by_role("option")).to_have_text(["web"])
    expect(dialog.get_by_label("Node").get_by_role("option")).to_have_text([NODE])
    expect(dialog).to_contain_text("Ask an administrator to upload one.")
    expect(dialog.get_by_role("link")).to_have_count(0)
    fill(dialog, {"System": ["cloud"], "Name": "bobs", "Disk image": [image], "Memory (MiB)": "32"})
    fill(dialog, {"Password": "a secret", "Hardware virtualization (KVM)": False})
    create(host, visitor, dialog)
    expect(visitor.page.get_by_role("treeitem", name=re.compile(r"\(bobs\)")).first).to_contain_text(
        "running"
    )


@pytest.mark.long
def test_fresh_node_points_to_the_network_tab_and_to_the_upload(visitor):
    dialog = open_form(visitor)
    fill(dialog, {"System": ["cloud"]})
    expect(dialog.get_by_role("link")).to_have_count(2)
    assert_fits_a_laptop(visitor, dialog, "60-create-fresh")
    check_layout(visitor, "60-create-fresh")
    dialog.get_by_role("link", name="Network tab").click()
    expect(visitor.page.get_by_role("tab", name="Network")).to_have_attribute("aria-selected", "true")
    open_dialog(visitor.page, "Create VM").get_by_role("link", name="Upload or download").click()
    expect(visitor.page.get_by_role("button", name="Upload", exact=True)).to_be_visible()
