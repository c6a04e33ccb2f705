"""Prepares lab nodes for containers, and runs ``pct`` in them."""

import base64
from contextlib import contextmanager

from lab import wait_for
from lab.cluster import wait_mounted
from lab.guests.debian_container import ensure_busybox_template

BUSYBOX = "local:vztmpl/busybox.tar.zst"
NODE_ADDRESS = "10.9.0.1"
PREPARE = f"""
ip link add vmbr0 type bridge
ip address add {NODE_ADDRESS}/24 dev vmbr0
ip link set vmbr0 up
printf 'dir: local\\n\\tpath /var/lib/vz\\n\\tcontent rootdir,vztmpl,snippets\\n' > /etc/pve/storage.cfg
"""


def prepare_node(node):
    """Add the bridge vmbr0 and the template `BUSYBOX`."""
    node.run(["sh", "-ec", PREPARE])
    upload_template(node, ensure_busybox_template(), BUSYBOX)


@contextmanager
def single_node(laboratories, **options):
    """Yield a prepared node with its own kernel. Of our daemons it runs only pmxcfs, which saves minutes."""
    with laboratories.lab(nodes=1, daemons=False, **options) as lab:
        node = lab.node("n1")
        node.systemctl("unmask", "pve-cluster")
        node.systemctl("start", "pve-cluster")
        wait_mounted(node)
        node.run(["mkdir", "-p", "/etc/pve/nodes/n1/lxc", "/etc/pve/priv/lock"])
        if options["kernel"] == "qemu":  # lxc.service is masked in the lab
            node.run(["/usr/libexec/lxc/lxc-apparmor-load"], timeout=120)
        prepare_node(node)
        yield node


def upload_template(node, template, volid):
    script = 'mkdir -p /var/lib/vz/template/cache; base64 -d > "/var/lib/vz/template/cache/$0"'
    node.run(
        ["sh", "-ec", script, volid.rpartition("/")[2]],
        input=base64.b64encode(template.read_bytes()).decode(),
    )


class Ct:
    """One container on a node."""

    def __init__(self, node, vmid):
        self.node, self.vmid = node, vmid

    def create(self, *options, template=BUSYBOX, rootfs="local:0.05"):
        self.pct("create", template, "--rootfs", rootfs, *options)
        return self

    def pct(self, command, *arguments, check=True):
        return self.node.run(["pct", command, str(self.vmid), *arguments], check=check, timeout=120)

    def refusal(self, command, *arguments):
        """Run a command that must fail, and return its output."""
        result = self.pct(command, *arguments, check=False)
        assert result.returncode != 0, result.stdout
        return result.stdout + result.stderr

    def sh(self, script, check=True):
        """Run a script inside without the cost of starting ``pct``; return all its output."""
        result = self.node.run(["lxc-attach", "-n", str(self.vmid), "--", "sh", "-ec", script], check=check)
        return (result.stdout + result.stderr).strip()

    def config(self):
        return self.node.read_file(f"/etc/pve/local/lxc/{self.vmid}.conf")

    def init(self):
        """Return the PID of its init as text; empty if there is none."""
        return self.node.run(["lxc-info", "-n", str(self.vmid), "-pH"], check=False).stdout.strip()

    def wait(self, condition, what):
        return wait_for(condition, timeout=60, what=what, slowness=self.node.slowness)

    def leftovers(self):
        """Return what the node still has of a run."""
        script = (
            "ls -d /sys/class/net/veth$0[ip]* /sys/fs/cgroup/lxc/$0 /sys/fs/cgroup/lxc.monitor/$0"
            " /run/systemd/units/*pve-container*[@-]$0[.-]* /run/pve/lxc-volumes/$0-* 2>/dev/null;"
            " grep /lxc/$0/ /proc/mounts; for f in /var/lib/vz/images/$0/*.raw; do losetup -j $f; done"
        )
        return self.node.run(["sh", "-c", script, str(self.vmid)], check=False).stdout.split()

    def remove(self):
        script = "pct stop $0 --skiplock 1; rm -rf /etc/pve/local/lxc/$0.conf /var/lib/vz/images/$0"
        self.node.run(["sh", "-c", script, str(self.vmid)], timeout=120)
