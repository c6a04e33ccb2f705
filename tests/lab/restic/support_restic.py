"""Nodes with restic, and a VM whose disk is compared with a model."""

import json
import re
from contextlib import contextmanager
from itertools import count

from lab import wait_for
from lab.cluster import wait_mounted
from tests.lab.containers.support_running_containers import prepare_node
from tests.lab.ha.support_health import sh

PASSWORD = "lab-password"
FAILED_TASKS = "end task UPID:|could not notify via|space of storage"
NOISE_FILE = "/run/qemu/noise"
"""In a directory that a confined QEMU can read."""
VMIDS = count(100)
PACKAGES = ("restic", "rclone")
FILE_PACKAGES = ("restic", "guestfish", "linux-image-cloud-amd64")
"""libguestfs builds its appliance from the node's kernel."""


@contextmanager
def restic_node(laboratories, packages=PACKAGES, **options):
    with laboratories.lab(nodes=1, packages=packages, **options) as lab:
        prepare_restic_node(node := lab.node("n1"))
        yield node


def prepare_restic_node(node):
    """Add the storage "repo" in /srv/repo."""
    wait_mounted(node)
    prepare_node(node)
    sh(node, "pvesm set local --content images,rootdir,vztmpl,backup")
    add_repository(node, "repo", "/srv/repo")


def add_repository(node, name, address, options="", *, fails=False):
    """Its maintenance runs only on request."""
    common = f"--password {PASSWORD} --password-saved 1 --maintenance 2099-01-01"
    return sh(node, f"pvesm add restic {name} --repository {address} {common} {options}", fails=fails)


def restic(directory="/srv/repo"):
    return f"env RESTIC_PASSWORD={PASSWORD} restic --no-cache -r {directory}"


def backups(node, storage="repo", vmid=None):
    rows = json.loads(sh(node, f"pvesh get /nodes/localhost/storage/{storage}/content --output-format json"))
    return {
        row["volid"]: row for row in rows if row["content"] == "backup" and vmid in (None, row.get("vmid"))
    }


def volid_in(log):
    return re.search(r"creating backup '(.*)'", log)[1]


def start_in_background(node, command, sign):
    """Return once its output has ``sign``; `finish` returns all of it."""
    sh(node, f": > task.log; setsid sh -c '{command}; echo EXIT $?' > task.log 2>&1 < /dev/null &")
    return wait_for_output(node, sign)


def wait_for_output(node, sign):
    def log():
        return sh(node, "cat task.log")

    wait_for(lambda: re.search(f"{sign}|EXIT", log()), timeout=300, period=0.5, what=sign, seen=log)
    text = log()
    assert re.search(sign, text), text
    return text


def finish(node):
    return wait_for_output(node, "EXIT")


class Vm:
    """Each request to its disk also goes to the file ``model``."""

    def __init__(self, node, disk="local:0.0625", storage="repo", models="/root", vmid=None):
        self.node, self.vmid, self.storage = node, vmid or next(VMIDS), storage
        self.model = f"{models}/model-{self.vmid}"
        options = "--kvm 0 --memory 32 --vga none --freeze 1 --start 1"
        self.sh(f"truncate -s 64M $model; qm create $id {options} --virtio0 {disk},discard=on")

    def sh(self, script, **options):
        return sh(self.node, f"id={self.vmid} model={self.model}; {script}", **options)

    def request(self, *requests):
        text = "".join(f'qemu-io drive-virtio0 "{each}"\n' for each in (*requests, "flush"))
        self.node.run(["qm", "monitor", str(self.vmid)], input=text, timeout=120)
        self.node.run(["qemu-io", "-f", "raw", "-d", "unmap", self.model], input="\n".join(requests) + "\n")

    def write_noise(self, offset, mib):
        self.sh(f"head -c {mib}M /dev/urandom > {NOISE_FILE}; chmod 644 {NOISE_FILE}")
        self.request(f"write -s {NOISE_FILE} {offset}M {mib}M")

    def back_up(self, expected="", options=""):
        log = self.sh(f"vzdump $id --storage {self.storage} {options}")
        assert f"virtio0: {expected}" in log, log
        return volid_in(log)

    def restores(self, volid, model="$model"):
        """Return whether the restored disk equals the model. It stays in VM 999."""
        disk = "$(pvesm path $(qm config 999 | grep -oP 'virtio0: \\K[^,]*'))"
        script = (
            f"qmrestore {volid} 999 --force 1 --storage local; qemu-img compare -F raw {disk} {model} || :"
        )
        return self.sh(script).splitlines()[-1] == "Images are identical."

    def check_backup(self, expected=""):
        volid = self.back_up(expected)
        assert self.restores(volid)
        return volid

    def assert_undisturbed(self):
        leftovers = "qm config $id | grep lock; pgrep -a restic | grep json.--limit; grep vzdump /proc/mounts"
        wait_for(lambda: not self.sh(f"set +e; {leftovers}; :"), timeout=120, period=1, what="the cleanup")
        assert "view-" not in self.sh("echo info block -n | qm monitor $id")


def bootable_vm(node, vmid, options=""):
    """Create a stopped VM whose boot sector copies itself to the next sector, through the BIOS, and halts."""
    sector = bytes.fromhex("31c0 8ec0 bb007c b80103 b90200 30f6 cd13 f4 ebfd").ljust(510, b"\0") + b"\x55\xaa"
    sh(node, f"qm create {vmid} --kvm 0 --memory 64 --virtio0 local:0.0625 {options}")
    disk = f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.raw"
    sh(node, f"echo {sector.hex().upper()} | basenc -d --base16 | dd of={disk} conv=notrunc")
