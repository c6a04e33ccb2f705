"""Two sites in one lab, and the checking guest between them."""

from __future__ import annotations

import json
import shlex

from lab import wait_for
from lab.guests.checking_guest import check_disks, qemu_arguments
from lab.guests.checking_vm import ROM, CheckingVM, install
from tests.lab.storage.support_moves import PACE, TASK_SECONDS

DISK = "local:0.015625"
_POWER_OFF = """
import json, socket, sys
with socket.socket(socket.AF_UNIX) as qmp:
    qmp.connect(sys.argv[1])
    lines = qmp.makefile()
    qmp.sendall(b'{"execute": "qmp_capabilities"}')
    ports = ("/w 0xcf8 0x80000b40", "/w 0xcfc 0x601", "/w 0xcf8 0x80000b80", "/b 0xcfc 1", "/h 0x604 0x2000")
    for port in ports:
        command = {"execute": "human-monitor-command", "arguments": {"command-line": f"o {port}"}}
        qmp.sendall(json.dumps(command).encode())
    lines.read()
"""


def sh(node, script, *, fails=False):
    done = node.run(["sh", "-ec", script], timeout=TASK_SECONDS, check=not fails)
    assert (done.returncode != 0) == fails, done.stdout + done.stderr
    return done.stdout + done.stderr


def pair(home, away, options=""):
    """``away`` listens, and calls the other site "home". ``options``: those of its invitation."""
    token = away.run(["sh", "-ec", f"pvesr site invite home {options}"]).stdout.strip()
    sh(home, f"pvesr site join away {token}")


def status(node, vmid):
    output = node.run(["pvesr", "site", "status", "--output-format", "json"], check=False).stdout
    return next((row for row in json.loads(output or "{}").get("guests", ()) if row["vmid"] == vmid), {})


def wait_status(node, vmid, what, condition, timeout=120):
    return wait_for(
        lambda: (row := status(node, vmid)) and condition(row) and row,
        timeout=timeout,
        period=0.5,
        slowness=node.slowness,
        what=f"guest {vmid} on {node.name}: {what}",
        seen=lambda: (status(node, vmid), node.journal("pve-sites", "-n", "30")),
    )


def traffic(node):
    """Return the bytes of the link in both directions, as of a report that is newer than this call."""

    def report():
        return json.loads(sh(node, "pvesh get /cluster/sites/peers --output-format json"))[0]

    first = report()["contact"]
    row = wait_for(lambda: (row := report())["contact"] > first + 4 and row, timeout=60, what="a new report")
    return row["sent"] + row["received"]


def is_running(node, vmid):
    return "status: running" in node.run(["qm", "status", str(vmid)], check=False).stdout


def write(node, vmid, key, byte, offset="0", length="4k"):
    """Write to a stopped VM's disk behind quorate's back."""
    path = sh(node, f"pvesm path $(qm config {vmid} | sed -n 's/^{key}: \\([^,]*\\).*/\\1/p')").strip()
    sh(node, f"qemu-io -f {path.rpartition('.')[2]} -c 'write -P {byte} {offset} {length}' {path}")


def holds(node, vmid, key, byte):
    path = sh(node, f"pvesm path $(qm config {vmid} | sed -n 's/^{key}: \\([^,]*\\).*/\\1/p')").strip()
    argv = ["qemu-io", "-r", "-U", "-f", path.rpartition(".")[2], "-c", f"read -P {byte} 0 4k", path]
    return node.run(argv, check=False).returncode == 0


class SiteVM(CheckingVM):
    """It has the same VMID at both sites. Its ``args`` do not travel, so root sets them on the standby."""

    def __init__(self, nodes, vmid, *, kvm=False, pace=PACE):
        super().__init__(nodes, vmid, kvm=kvm)
        self.pace = pace

    def arguments(self, pace=None):
        guest = shlex.join(qemu_arguments(ROM, self.log, pace or self.pace, kvm=self.kvm))
        return f"{guest} -qmp unix:/run/test-{self.vmid}.qmp,server=on,wait=off"

    def boot(self, node, *disks, **options):
        options |= {f"virtio{n}": disk for n, disk in enumerate(disks)}
        self.create(node, cpu="host" if self.kvm else "qemu64", **options)
        self.start(node)

    def protect(self, home, away, options=""):
        output = sh(home, f"ha-manager protect {self.vmid} --site away {options}")
        install(away)
        away.run(["qm", "set", str(self.vmid), "--skiplock", "1", "--args", self.arguments()])
        return output

    def path(self, node, volume):
        return node.run(["pvesm", "path", volume]).stdout.strip()

    def standby_step(self, node):
        """Check that the standby's disks are one moment of the guest, and return its step."""
        lock = f"/run/qemu-server/replicas/{self.vmid}/lock"
        with node.start_process(["flock", lock, "sh", "-c", "echo locked; read line"]) as holder:
            assert holder.stdout.readline() == "locked\n"
            return check_disks(self.read_disks(node), acknowledged=0)

    def wait_until_sent(self, away, step):
        wait_for(
            lambda: self.standby_step(away) >= step,
            timeout=60,
            period=1,
            what=f"step {step}",
            seen=lambda: status(away, self.vmid),
        )

    def move(self, source, target):
        """Make a planned move, and power the guest off when it is asked to; return its last flushed step."""
        link = f"/etc/pve/sites/guests/{self.vmid}.json"
        target.run(["truncate", "-s", "0", self.log])
        with target.start_process(["pvesr", "site", "takeover", str(self.vmid)]) as task:
            wait_for(
                lambda: task.poll() is not None or '"halting"' in source.read_file(link),
                timeout=120,
                what="the shutdown",
            )
            assert task.poll() is None, task.stdout.read()
            self.wait_for_progress(source)
            source.run(["python3", "-S", "-c", _POWER_OFF, f"/run/test-{self.vmid}.qmp"], check=False)
            assert task.wait(TASK_SECONDS) == 0, task.stdout.read()
        acknowledged = max(report.step for report in self.reports(source))
        source.run(["truncate", "-s", "0", self.log])
        return acknowledged
