"""A container that is replicated on a directory or on LVM-thin."""

import json
import re
from itertools import count

from lab.guests.checking_vm import PYTHON
from tests.lab.containers.support_running_containers import Ct
from tests.lab.replication.support_replication import sh

VMIDS = count(100)
COUNTER = """
cat > /count <<'END'
n=0; echo $$ > /count.pid
while :; do
    n=$((n + 1))
    for file in /counter /data/counter; do printf '%09d' $n 1<> $file; usleep {}; done
done
END
setsid sh /count < /dev/null > /dev/null 2>&1 &
until [ -s /data/counter ]; do sleep 1; done
"""
"""At any one moment, the first counter equals the second or is one ahead."""
METADATA = """
cd srv/samples; stat -c '%n %i %h %u:%g %a %s %b %y' *; getfattr -d -m - -e hex *; lsattr; md5sum ../../big
"""
STALLED_RUN = """
import os, pathlib, time
from quorate.guests.replication.container import cuts
from quorate.guests.workflows.replication import run_job
from quorate.node.host import Host

def stall(take):
    def stalled(*arguments):
        take(*arguments)
        pathlib.Path("/run/stalled").write_text(str(os.getpid()))
        time.sleep(3600)
    return stalled

for cut in (cuts._ImageCut, cuts._DeviceCut):
    cut.take = stall(cut.take)
run_job(Host(), "{}")
"""
HIDDEN_CHANGE = "touch -r /big /tmp/time; echo {} 1<> /big; touch -r /tmp/time /big; sleep 3"


class Replicated(Ct):
    """A running container with two volumes and a job. ``node`` and ``other`` swap when it moves."""

    def __init__(self, kind, node, other):
        super().__init__(node, next(VMIDS))
        self.kind, self.other, self.job = kind, other, f"{self.vmid}-0"
        options = ("--unprivileged", "1", "--mp0", "disks:0.02,mp=/data,backup=1")
        self.create(*options, rootfs="disks:0.05,mountoptions=lazytime").pct("start")
        self.sh("head -c 8000000 /dev/urandom > /big; sleep 3")
        sh(node, f"pvesr create-local-job {self.job} {other.name} --schedule yearly")

    def run(self, options="", *, fails=False):
        return sh(self.node, f"pvesr run --id {self.job} --verbose {options}", fails=fails)

    def run_incrementally(self):
        assert not re.search("full sync|comparing|reading all", log := self.run()), log

    def stall_run(self):
        """Start a run that hangs while the container is frozen; return its PID."""
        self.node.write_file("/root/stall.py", STALLED_RUN.format(self.job))
        sh(self.node, f"rm -f /run/stalled; setsid {PYTHON} stall.py > stall.log 2>&1 &")
        pid = self.wait(lambda: sh(self.node, "cat /run/stalled 2> /dev/null || true"), "the stalled run")
        assert self.is_frozen()
        return pid

    def status(self):
        return json.loads(sh(self.node, f"pvesr status --guest {self.vmid} --output-format json"))[0]

    def on_node(self, script):
        return sh(self.node, f"cd /proc/{self.init()}/root; {script}")

    def in_replica(self, script, disk=0):
        """Check a copy of the replica with e2fsck, and run a script in its root."""
        name = f"vm-{self.vmid}-disk-{disk}"
        path = f"/dev/local/{name}" if self.kind == "thin" else f"/srv/disks/images/{self.vmid}/{name}.raw"
        sh(self.other, f"cp --sparse=always {path} copy; tune2fs -f -E clear_mmp copy; e2fsck -fn copy")
        mounted = f"mount -o ro copy /mnt; cd /mnt; {script}"
        return self.other.run(["unshare", "-m", "sh", "-ec", mounted]).stdout

    def fail_over(self):
        sh(self.other, f"mv /etc/pve/nodes/{self.node.name}/lxc/{self.vmid}.conf /etc/pve/local/lxc/")
        self.node, self.other = self.other, self.node
        assert "not unmounted" not in sh(self.node, f"pct start {self.vmid}")

    def migrate(self):
        log = sh(self.node, f"pct migrate {self.vmid} {self.other.name} --restart 1")
        self.node, self.other = self.other, self.node
        return log

    def stored(self, node):
        listing = "lvs --noheadings -o lv_name" if self.kind == "thin" else "find /srv/disks -type f"
        return [name for name in sh(node, listing).split() if f"vm-{self.vmid}-disk" in name]

    def cuts(self, node):
        return [name for name in self.stored(node) if name.endswith(("__", ".staging"))]

    def is_frozen(self):
        return self.node.read_file(f"/sys/fs/cgroup/lxc/{self.vmid}/cgroup.freeze").strip() == "1"
