"""The part `ha-size`: a real master recovers the guests of a dead node among many others."""

from __future__ import annotations

from bench import lines
from bench.measure import Figures, Report
from lab import Lab, wait_for
from lab.cluster import form_cluster, wait_writable
from lab.guests.checking_vm import PYTHON

RECOVERED = 250
QUIET = "systemctl disable --now pve-health pvestatd pvescheduler pve-ha-crm pve-ha-lrm"
"""No guest is started or checked: only the master is measured."""
CREATE = r"""
import sys
from pathlib import Path
node, first, last = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
for vmid in range(first, last):
    text = f"memory: 32\nname: guest{vmid}\nscsi0: local:{vmid}/vm-{vmid}-disk-0.raw,size=1G\n"
    Path(f"/etc/pve/nodes/{node}/qemu-server/{vmid}.conf").write_text(text)
"""
STRAND = r"""
import json, sys, time
from pathlib import Path
from quorate.cfs.client import Cfs
from quorate.guests.core.replicas.records import Replica, record_replica
from quorate.base.settings import Settings
root, ids, cfs = Path("/etc/pve"), range(100, 100 + int(sys.argv[1])), Cfs(Settings())
for directory in ("ha/recovered", "replica-marks", "replica-losses", "nodes/n3/left-disks"):
    for path in (root / directory).glob("*"):
        path.unlink()
for vmid in ids:
    for path in root.glob(f"nodes/n[12]/qemu-server/{vmid}.conf"):
        path.rename(root / f"nodes/n3/qemu-server/{vmid}.conf")
    volumes = (f"local:{vmid}/vm-{vmid}-disk-0.raw",)
    replica = Replica(node=f"n{1 + vmid % 2}", job=f"{vmid}-0", time=int(time.time()) - 30, volumes=volumes)
    record_replica(cfs, vmid, replica)
(root / "ha").mkdir(exist_ok=True)
jobs = (f"local: {vmid}-0\n\ttarget n{1 + vmid % 2}\n\tsource n3\n\n" for vmid in ids)
(root / "replication.cfg").write_text("".join(jobs))
(root / "ha/resources.cfg").write_text("".join(f"vm: {vmid}\n\n" for vmid in ids))
services = {f"vm:{vmid}": {"node": "n3", "state": "recovery", "uid": f"{vmid:022}"} for vmid in ids}
nodes = {"n1": "online", "n2": "online", "n3": "unknown"}
status = {"master_node": "n1", "node_status": nodes, "service_status": services}
(root / "ha/manager_status").write_text(json.dumps(status))
"""
"""Leaves the guests as they are once their node is fenced, each with a replica."""
MASTER = """
import os, time
from contextlib import closing
from quorate.config.availability.ha_state import PROTOCOL, AgentStatus, dump_agent_status
from quorate.ha.daemons.crm import CrmDaemon
from quorate.node.host import Host
from quorate.storage.backends.table import import_drivers

import_drivers()
host = Host()
for node in ("n1", "n2"):
    report = AgentStatus(state="wait_for_agent_lock", protocol=PROTOCOL, timestamp=int(time.time()))
    host.cfs.write(f"nodes/{node}/lrm_status", dump_agent_status(report))
rounds, left, progressed = [], None, time.monotonic()
with closing(CrmDaemon(host)) as daemon:
    while count := len(os.listdir("/etc/pve/nodes/n3/qemu-server")):
        if count != left:
            left, progressed = count, time.monotonic()
        assert time.monotonic() < progressed + 60, open("/etc/pve/ha/manager_status").read(400)
        began = time.monotonic()
        result = daemon.round(began)
        rounds.append(time.monotonic() - began)
        time.sleep(min(result.wait, 0.2))
print(max(rounds), sum(rounds))
"""


def ha_size(figures: Figures, rounds: int, report: Report) -> None:
    with Lab(nodes=3) as lab:
        form_cluster(lab, token=None)
        for node in lab.nodes:
            node.run(["sh", "-ec", QUIET], timeout=120)
        master, present = lab.nodes[0], 100 + RECOVERED
        master.run([PYTHON, "-c", CREATE, "n3", "100", str(present)], timeout=600)
        lab.nodes[2].power_cut()
        wait_for(
            lambda: '"online": 0' in master.read_file("/etc/pve/.members"), timeout=60, what="n3 to leave"
        )
        wait_writable(master)
        for guests, (longest, total) in lines.HA_RECOVERIES.items():
            report(f"{guests} guests")
            master.run([PYTHON, "-c", CREATE, "n2", str(present), str(present := 100 + guests)], timeout=600)
            for _ in range(rounds):
                master.run([PYTHON, "-c", STRAND, str(RECOVERED)], timeout=600)
                seconds = master.run([PYTHON, "-c", MASTER], timeout=1800).stdout.split()
                figures.add(longest, float(seconds[0]))
                figures.add(total, float(seconds[1]))
