"""The call sequences of Terraform, Packer, the CSI plugin and Cluster API, against a node with real QEMU.

The Go programs do not run here: the calls follow their public sources. They use a token with the privileges
that docs/guide/clients.md grants.
"""

from __future__ import annotations

from pathlib import Path
from urllib.parse import quote

import pytest

from lab import wait_for
from lab.cluster import wait_api, wait_mounted
from lab.guests import tiny_guest
from lab.roots.base import ROOT_PASSWORD
from tests.lab.api.support_clients import NODE, TASK_SECONDS, Client, differences, sub_keys
from tests.real.vms.support_agent import sandboxed_agent
from tests.support.clients.lab_token import token as token

pytestmark = pytest.mark.long

TEMPLATE = 9000
SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f ci@example.org"
DISK_DEFAULTS = "aio=io_uring,backup=1,iothread=0,ssd=0,discard=ignore,cache=none,replicate=1"
"""What bpg's provider adds to every disk."""
SETUP = """
ip link add vmbr0 type bridge; ip link set vmbr0 up
pvesm set local --content images,iso,import,snippets
mkdir /srv/www; qemu-img create -q -f qcow2 /srv/www/cloud.qcow2 16M
"""


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.lab(nodes=1) as made:
        node = made.node("n1")
        wait_mounted(node)
        wait_api(node)
        tiny_guest.install(node)
        node.run(["sh", "-ec", SETUP])
        options = {
            "agent": "1",
            "ide2": "local:cloudinit",
            "net0": "virtio,bridge=vmbr0",
            "tags": "k8s;Linux",
        }
        create(node, TEMPLATE, scsi0="local:0.0625,format=qcow2", template="1", **options)
        node.run(["qm", "set", str(TEMPLATE), "--delete", "args"])  # else only root@pam could clone it
        yield made


def create(node, vmid, **options):
    options = {**tiny_guest.config(f"vm{vmid}"), **options}
    words = [word for key, value in options.items() for word in (f"--{key}", value)]
    node.run(["qm", "create", str(vmid), *words], timeout=TASK_SECONDS)


def wait_for_guest(node, name):
    """Wait until the guest counts, and so reacts to its power button and to hot-plug."""
    counted = Path(f"/proc/{node.init}/root{tiny_guest.count_file(name)}")
    before = counted.stat().st_size
    wait_for(lambda: counted.stat().st_size > before + 20, timeout=TASK_SECONDS, what="the guest to boot")


def open_disks(node, vmid):
    return node.run(["qm", "monitor", str(vmid)], input="info block\nquit\n").stdout


def pending(client, vm):
    return [row for row in client.get(f"{vm}/pending") if {"pending", "delete"} & row.keys()]


def assert_destroyed(client, vmid):
    """The clients recognize a missing VM by the words in the status line."""
    response = client.send("GET", f"{NODE}/qemu/{vmid}/config")
    assert (response.status, "does not exist" in response.reason) == (500, True)
    assert client.resource(vmid) is None
    assert client.volumes(vmid) == []


def download_image(client, node):
    """As bpg's download_file resource."""
    url = "http://127.0.0.1:8080/cloud.qcow2"
    with node.start_process(["python3", "-m", "http.server", "-b", "127.0.0.1", "-d", "/srv/www", "8080"]):
        query = (f"{NODE}/query-url-metadata", {"url": url, "verify-certificates": 1})
        wait_for(lambda: client.send("GET", *query).status == 200, timeout=60, what="the file's metadata")
        metadata = client.get(*query)
        download = {"content": "import", "filename": metadata["filename"], "node": "n1", "storage": "local"}
        client.task("POST", f"{NODE}/storage/local/download-url", {**download, **query[1]})
    (entry,) = client.get(f"{NODE}/storage/local/content", {"content": "import"})
    assert entry["size"] == metadata["size"]  # else the provider downloads it again at every run
    return entry["volid"]


def test_bpg_creates_updates_and_destroys_a_vm_from_a_cloud_image(lab, token):
    client, node = Client(lab, token, "form"), lab.node("n1")
    image = download_image(client, node)
    vmid = int(client.get("/cluster/nextid"))
    vm = f"{NODE}/qemu/{vmid}"
    plan = {
        "vmid": vmid, "name": "web", "description": "Managed by Terraform\nsecond line", "tags": "a;web",
        "acpi": 1, "balloon": 0, "cores": 1, "cpuunits": 1024, "memory": 128, "numa": 0, "onboot": 1,
        "protection": 0, "sockets": 1, "tablet": 1, "template": 0,
        "bios": "seabios", "keyboard": "en-us", "ostype": "l26", "scsihw": "virtio-scsi-pci",
        "agent": "enabled=0,fstrim_cloned_disks=0,type=virtio",
        "boot": "order=scsi0;virtio0;net0",  # it names the first device of each bus that is in use
        "cpu": "cputype=qemu64",
        "vga": "memory=16,type=std",
        "serial0": "socket",
        "scsi0": f"file=local:0,import-from={image},format=qcow2,{DISK_DEFAULTS}",
        "virtio1": f"file=local:1,format=raw,size=1073741824,{DISK_DEFAULTS},iops_rd=100,mbps_wr=10",
        "ide2": "file=local:cloudinit,media=cdrom,",
        "net0": "model=virtio,bridge=vmbr0,firewall=0",
        "ciuser": "debian", "cipassword": "secret", "sshkeys": quote(f"{SSH_KEY}\n", safe=""),
        "ipconfig0": "gw=192.0.2.1,ip=192.0.2.10/24", "nameserver": "192.0.2.1 192.0.2.2",
    }  # fmt: skip
    client.task("POST", f"{NODE}/qemu", plan)
    client.task("PUT", f"{vm}/resize", {"disk": "scsi0", "size": "1G"})
    client.task("POST", f"{vm}/status/start", {"timeout": 1800}, warnings=True)
    config = client.get(f"{vm}/config")
    assert differences(plan, config) == {}
    assert (sub_keys(config["scsi0"])["size"], config["cipassword"]) == ("1G", "**********")
    assert f"vm-{vmid}-cloudinit" in config["ide2"]
    assert client.get(f"{vm}/status/current")["status"] == "running"
    assert client.resource(vmid)["node"] == "n1"

    volume, mac = sub_keys(config["virtio1"])[""], sub_keys(config["net0"])["virtio"]
    update = {
        "name": "www", "tags": "", "description": "", "ipconfig0": "ip=dhcp", "memory": 160,
        "virtio1": f"file={volume},format=raw,size=1073741824,{DISK_DEFAULTS},iops_rd=200",
        "net0": f"model=virtio,bridge=vmbr0,firewall=0,macaddr={mac},link_down=1",
        "delete": ",".join(f"net{number}" for number in range(1, 32)),
    }  # fmt: skip
    client.put(f"{vm}/config", update)
    client.put(f"{vm}/cloudinit")
    update["net0"] = update["net0"].replace(f"macaddr={mac}", f"virtio={mac}")
    assert differences(plan | update, client.get(f"{vm}/config")) == {}
    assert [row["key"] for row in pending(client, vm)] == ["memory"]

    client.task("POST", f"{vm}/status/shutdown", {"forceStop": 1, "timeout": 1}, warnings=True)
    client.task("DELETE", vm, {"destroy-unreferenced-disks": 1, "purge": 1})
    client.task("DELETE", f"{NODE}/storage/local/content/{quote(image, safe='')}")
    assert_destroyed(client, vmid)


def test_bpg_clones_a_template_and_replaces_its_cloud_init_drive(lab, token):
    client, vm = Client(lab, token, "form"), f"{NODE}/qemu/210"
    client.task("POST", f"{NODE}/qemu/{TEMPLATE}/clone", {"newid": 210, "name": "db", "full": 1})
    assert "lock" not in client.get(f"{vm}/status/current")
    client.put(f"{vm}/config", {"delete": "ide2"})
    plan = {
        "cores": 2, "cpu": "cputype=x86-64-v2-AES", "numa": 0, "onboot": 1, "ciuser": "", "tags": "db",
        "ide2": "file=local:cloudinit,media=cdrom,", "ipconfig0": "ip=dhcp",
    }  # fmt: skip
    client.put(f"{vm}/config", plan)
    volume = sub_keys(client.get(f"{vm}/config")["scsi0"])[""]
    plan["scsi0"] = f"file={volume},format=qcow2,size=67108864,{DISK_DEFAULTS}"
    client.put(f"{vm}/config", {"scsi0": plan["scsi0"]})
    config = client.get(f"{vm}/config")
    assert differences(plan, config) == {}
    assert (config["boot"], len(client.volumes(210))) == ("order=scsi0;net0", 2)
    client.task("DELETE", vm, {"destroy-unreferenced-disks": 1, "purge": 1})
    assert_destroyed(client, 210)


def test_telmate_clones_updates_and_destroys_a_vm(lab, token):
    client, vm = Client(lab, token, "form"), f"{NODE}/qemu/220"

    def read():
        """It reads the pending list as the config, and panics on a string in place of a number."""
        assert client.resource(220)["type"] == "qemu"
        return {row["key"]: row.get("pending", row.get("value")) for row in client.get(f"{vm}/pending")}

    assert client.get("/version")["version"].split(".")[0].isdecimal()
    assert client.get("/access/permissions", {"path": "/"})["/"]["VM.Allocate"] == 1
    wait_for(
        lambda: client.resource(TEMPLATE).get("name") == "vm9000", timeout=60, what="the template's name"
    )
    client.task(
        "POST", f"{NODE}/qemu/{TEMPLATE}/clone", {"newid": 220, "name": "app", "target": "n1", "full": 1}
    )
    lab.node("n1").run(["qm", "set", "220", "--args", tiny_guest.config("vm220")["args"]])
    cloned = read()
    plan = {
        "agent": "1", "bios": "seabios", "hotplug": "network,disk,usb", "scsihw": "virtio-scsi-pci",
        "balloon": 0, "cores": 1, "kvm": 0, "memory": 128, "numa": 0, "onboot": 0, "protection": 0,
        "sockets": 1, "tablet": 1, "ciupgrade": 0, "cpu": "qemu64", "ostype": "l26",
        "description": "Managed by Terraform.", "cicustom": "", "ciuser": "admin", "tags": "",
        "ipconfig0": "ip=192.0.2.20/24,gw=192.0.2.1", "sshkeys": quote(f"{SSH_KEY}\n", safe=""),
        "scsi0": f"{sub_keys(cloned['scsi0'])['']},replicate=0",
        "scsi1": "local:1,format=raw,replicate=0",
        "ide2": "local:cloudinit,format=raw",
        "net0": f"virtio={sub_keys(cloned['net0'])['virtio']},bridge=vmbr0",
        "delete": "cipassword,searchdomain,nameserver,shares",
    }  # fmt: skip
    client.task("PUT", f"{vm}/resize", {"disk": "scsi0", "size": "1048576K"})
    client.put(f"{vm}/config", plan)
    client.task("POST", f"{vm}/status/start", warnings=True)
    config = read()
    assert differences(plan | {"ide2": "media=cdrom"}, config) == {}
    assert client.send("GET", "/cluster/ha/resources/220").reason.startswith("no such resource")

    plan |= {key: config[key] for key in ("scsi0", "scsi1")}
    del plan["ide2"]
    client.put(f"{vm}/config", plan)
    assert pending(client, vm) == []  # else it reboots the VM at every run
    client.put(f"{vm}/config", plan | {"cores": 2})
    assert pending(client, vm) == [{"key": "cores", "value": 1, "pending": 2}]
    wait_for_guest(lab.node("n1"), "vm220")
    client.task("POST", f"{vm}/status/reboot", warnings=True)
    assert (pending(client, vm), read()["cores"]) == ([], 2)

    client.task("POST", f"{vm}/status/stop")
    client.task("DELETE", vm)
    assert_destroyed(client, 220)


def test_packer_builds_a_template_from_an_iso(lab, token):
    client, vm = Client(lab, token, "form"), f"{NODE}/qemu/230"
    installer, answers = (client.upload("local", name, bytes(65536)) for name in ("os.iso", "packer1.iso"))
    build = {
        "vmid": 230, "name": "packer-build", "description": "Packer ephemeral build VM", "tags": "",
        "agent": "1", "cores": 1, "cpu": "kvm64", "kvm": 0, "memory": 128, "numa": 0, "onboot": 0,
        "machine": "q35", "ostype": "l26", "scsihw": "lsi", "sockets": 1,
        "scsi0": "local:1,cache=none,format=qcow2,replicate=0",
        "ide2": f"{installer},media=cdrom",
        "ide3": f"{answers},media=cdrom",
        "net0": "virtio,bridge=vmbr0",
    }  # fmt: skip
    client.task("POST", f"{NODE}/qemu", build)
    client.task("POST", f"{vm}/status/start", warnings=True)
    assert differences(build, client.get(f"{vm}/config")) == {}
    for key in ("esc", "shift-a", "spc", "ret"):
        client.put(f"{vm}/sendkey", {"key": key})
    client.task("POST", f"{vm}/status/stop")  # an installed system would shut down
    client.task("POST", f"{vm}/template")

    final = {"name": "debian-12", "description": "", "ide0": "local:cloudinit", "ide3": "none,media=cdrom"}
    client.task("POST", f"{vm}/config", final | {"delete": "ide2"})
    client.task("POST", f"{vm}/config", {"name": "debian-12", "delete": ""})
    config = client.get(f"{vm}/config")
    assert (
        differences(final | {"ide0": "media=cdrom", "template": 1, "boot": "order=scsi0;net0"}, config) == {}
    )
    for volume in (installer, answers):
        client.task("DELETE", f"{NODE}/storage/local/content/{volume}")

    client.task("DELETE", vm)  # as 'packer build -force' does
    assert_destroyed(client, 230)


def test_csi_plugin_attaches_changes_copies_and_detaches_a_volume(lab, token):
    client, node, vm = Client(lab, token, "json"), lab.node("n1"), f"{NODE}/qemu/240"
    create(node, 240, scsi0="local:0.0625", scsihw="virtio-scsi-single", start="1")
    wait_for_guest(node, "vm240")
    content = f"{NODE}/storage/local/content"
    disk, copy = (f"9999/vm-9999-pvc-{name}.raw" for name in ("0a1b", "2c3d"))

    def sizes():
        return {entry["volid"]: entry["size"] for entry in client.get(content) if entry.get("vmid") == 9999}

    assert b"No such storage" in client.send("GET", f"{NODE}/storage/missing/status").body
    assert client.get(f"{NODE}/storage/local/status")["avail"] > 0
    new = {
        "vmid": 9999,
        "node": "n1",
        "storage": "local",
        "filename": disk.partition("/")[2],
        "size": "16384",
    }
    client.post(content, new)
    assert sizes() == {f"local:{disk}": 16 << 20}

    attached = {"scsi1": f"local:{disk},wwn=0x{b'PVC-ID01'.hex()},backup=0,iothread=1,discard=on,ssd=1"}
    client.task("POST", f"{vm}/config", attached)
    assert differences(attached, client.get(f"{vm}/config")) == {}
    assert disk in open_disks(node, 240)

    limited = {"scsi1": f"{client.get(f'{vm}/config')['scsi1']},iops_rd=500,iops_wr=500"}
    client.task("POST", f"{vm}/config", limited)
    assert "iops_rd=500" in open_disks(node, 240)
    client.task("PUT", f"{vm}/resize", {"disk": "scsi1", "size": "32M"})
    assert pending(client, vm) == []

    assert client.put(f"{vm}/unlink", {"idlist": "scsi1"}) is None
    assert not any(disk in str(value) for value in client.get(f"{vm}/config").values())
    assert disk not in open_disks(node, 240)
    assert client.send("POST", f"{content}/{disk}", {"target": copy}).status == 403
    client.logged_in("root@pam", ROOT_PASSWORD).task("POST", f"{content}/{disk}", {"target": copy})
    assert sizes() == {f"local:{disk}": 32 << 20, f"local:{copy}": 32 << 20}

    client.task("POST", f"{vm}/config", attached)
    client.task("POST", f"{vm}/status/stop")
    client.task("DELETE", vm)
    assert len(sizes()) == 2  # a persistent volume outlives the VM that it was attached to
    for name in (disk, copy):
        client.task("DELETE", f"{content}/{name}")
    assert sizes() == {}


def test_cluster_api_provisions_and_deletes_a_machine(lab, token, tmp_path):
    client, node, vm = Client(lab, token, "json"), lab.node("n1"), f"{NODE}/qemu/250"

    def is_listed():
        template = client.resource(TEMPLATE)
        return (template.get("template"), template.get("tags")) == (1, "k8s;linux")

    wait_for(is_listed, timeout=60, what="the template and its tags in the cluster's resources")
    assert client.get(f"{NODE}/status")["memory"]["total"] > client.get(f"{NODE}/qemu")[0]["maxmem"]
    clone = {
        "newid": 250,
        "name": "worker-0",
        "full": 1,
        "format": "qcow2",
        "storage": "local",
        "target": "n1",
    }
    client.task("POST", f"{NODE}/qemu/{TEMPLATE}/clone", clone)
    assert b"VM 250 already exists" in client.send("GET", "/cluster/nextid", {"vmid": 250}).body
    plan = {"sockets": 1, "cores": 2, "memory": 160, "net0": "virtio,bridge=vmbr0,mtu=1"}
    client.task("POST", f"{vm}/config", plan)
    client.task("PUT", f"{vm}/resize", {"disk": "scsi0", "size": "1G"})

    iso = client.upload("local", "user-data-250.iso", bytes(65536))
    plan["tags"] = "go-proxmox+cloud-init;ip_net0_192.0.2.50;k8s;linux"
    client.task("POST", f"{vm}/config", {"tags": "k8s;linux;ip_net0_192.0.2.50;go-proxmox+cloud-init"})
    boot = {"ide0": f"{iso},media=cdrom", "boot": f"{client.get(f'{vm}/config')['boot']};ide0"}
    client.task("POST", f"{vm}/config", boot)
    assert differences(plan | boot, client.get(f"{vm}/config")) == {}

    client.task("POST", f"{vm}/status/start")
    status = client.get(f"{vm}/status/current")
    assert (status["status"], status["qmpstatus"]) == ("running", "running")
    waiting = client.send("GET", f"{vm}/agent/get-osinfo")
    assert f"{waiting.status} {waiting.reason}".startswith("500 QEMU guest agent is not running")
    with sandboxed_agent(tmp_path / "agent") as guest:
        (guest / "sbin/cloud-init").write_text('#!/bin/sh\necho "$1: done"\n')
        (guest / "sbin/cloud-init").chmod(0o755)
        node.mount(guest / "run", "/mnt/agent")
        node.run(["ln", "-sf", "/mnt/agent/agent", "/run/qemu-server/250.qga"])
        assert client.get(f"{vm}/agent/get-osinfo")["result"]["id"] == "sandbox"
        process = client.post(
            f"{vm}/agent/exec", {"command": ["/sbin/cloud-init", "status"], "input-data": ""}
        )
        results = []

        def has_exited():
            results.append(client.get(f"{vm}/agent/exec-status", process))
            return results[-1]["exited"] == 1

        wait_for(has_exited, timeout=60, what="'cloud-init status' to exit")
        assert (results[-1]["exitcode"], results[-1]["out-data"]) == (0, "status: done\n")

    client.task("POST", f"{vm}/config", {"ide0": "none,media=cdrom"})
    assert "user-data-250.iso" not in open_disks(node, 250)
    assert client.get(f"{NODE}/storage/local/content/{iso}")["size"] == 65536
    client.task("DELETE", f"{NODE}/storage/local/content/{iso}")
    client.task("POST", f"{vm}/status/stop")
    client.task("DELETE", vm)
    assert_destroyed(client, 250)
