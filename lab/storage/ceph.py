"""A one-node Ceph cluster built with Ceph's own tools: the "external" cluster of storage tests.

It needs a lab with ``ceph=True``. Its configuration is not in /etc/ceph, so a client that forgets to pass
the monitors or its key fails, as it would with a remote cluster.
"""

from __future__ import annotations

import shlex
import subprocess
import uuid

from lab.node import Node
from lab.waiting import wait_for

HOME = "/srv/ceph"
CONFIG = f"{HOME}/ceph.conf"
ADMIN_KEYRING = f"{HOME}/admin.keyring"
OSD_GIB = 4
"""A sparse file."""
START_TIMEOUT = 300.0
"""Seconds: a few on an idle machine, minutes on a busy one."""

SETTINGS = """[global]
fsid = {fsid}
mon_host = {address}
public_network = {address}/32
osd_pool_default_size = 1
osd_crush_chooseleaf_type = 0
osd_pool_default_pg_autoscale_mode = off
osd_pool_default_pg_num = 8
mon_allow_pool_delete = true
mon_warn_on_pool_no_redundancy = false
mon_data_avail_crit = 0
mon_data_avail_warn = 0
auth_allow_insecure_global_id_reclaim = false
bluestore_block_size = {osd_gib}G
paxos_propose_interval = 0.1
mgr_initial_modules =
mgr_stats_period = 1
mgr_tick_period = 1
mon_data = {home}/mon
osd_data = {home}/osd
mgr_data = {home}/mgr
mds_data = {home}/mds
run_dir = {home}
log_file = {home}/$name.log
[client]
keyring = {home}/admin.keyring
"""
CREATE_MONITOR = """mkdir mon osd mgr mds
ceph-authtool -C admin.keyring -g -n client.admin \
    --cap mon 'allow *' --cap osd 'allow *' --cap mds 'allow *' --cap mgr 'allow *'
ceph-authtool -C mon.keyring -g -n mon. --cap mon 'allow *' --import-keyring admin.keyring
monmaptool --create --fsid {fsid} --addv a '[v2:{address}:3300,v1:{address}:6789]' monmap
ceph-mon --mkfs -i a --monmap monmap --keyring mon.keyring
"""
CREATE_OSD = """ceph osd new {uuid}
ceph auth get-or-create osd.0 mon 'allow profile osd' mgr 'allow profile osd' osd 'allow *' -o osd/keyring
ceph-osd -i 0 --mkfs --osd-uuid {uuid}
"""
DAEMON_IDS = {"mon": "a", "osd": "0", "mgr": "a", "mds": "a"}


class ExternalCeph:
    """``ceph = ExternalCeph(node).create()``: a monitor, an OSD and the RBD pool ``rbd`` on that node.

    Usage figures (``ceph df``) need ``add_manager()``, CephFS needs ``add_filesystem()``.
    """

    def __init__(self, node: Node) -> None:
        self.node = node
        self.monhost = node.address()

    def create(self, pool: str = "rbd") -> ExternalCeph:
        fsid = uuid.uuid4()
        self.node.run(["mkdir", "-p", HOME])
        settings = SETTINGS.format(fsid=fsid, address=self.monhost, home=HOME, osd_gib=OSD_GIB)
        self.node.write_file(CONFIG, settings)
        self._script(CREATE_MONITOR.format(fsid=fsid, address=self.monhost))
        self.start("mon")
        self._script(CREATE_OSD.format(uuid=uuid.uuid4()))
        self.start("osd")
        self.add_pool(pool)
        return self

    def add_pool(self, name: str) -> None:
        """Create an RBD pool; returns once it accepts writes."""
        self.run(["ceph", "osd", "pool", "create", name, "8"])
        self.run(["rbd", "pool", "init", name])

    def add_manager(self) -> None:
        """Start a manager (290 MB, 6 CPU seconds) and wait until ``ceph df`` lists the pools."""
        caps = "mon 'allow profile mgr' osd 'allow *' mds 'allow *'"
        self._script(f"ceph auth get-or-create mgr.a {caps} -o mgr/keyring")
        self.start("mgr")
        self._wait(["ceph", "df", "-f", "json"], '"max_avail":', "the manager to report usage")

    def add_filesystem(self, name: str = "cephfs") -> None:
        """Create a CephFS with its pools and metadata server, and wait until it is active."""
        caps = "mon 'allow profile mds' mgr 'allow profile mds' osd 'allow rwx' mds allow"
        self._script(f"ceph auth get-or-create mds.a {caps} -o mds/keyring")
        for pool in (f"{name}_metadata", f"{name}_data"):
            self.run(["ceph", "osd", "pool", "create", pool, "8"])
        self.run(["ceph", "fs", "new", name, f"{name}_metadata", f"{name}_data"])
        self.start("mds")
        self._wait(["ceph", "mds", "stat"], "up:active", "the metadata server to become active")

    def keyring(self) -> str:
        """Return the content of the admin's keyring; the file on the node is ADMIN_KEYRING."""
        return self.node.read_file(ADMIN_KEYRING)

    def secret(self) -> str:
        """Return the admin's key alone."""
        return self.run(["ceph-authtool", "-p", ADMIN_KEYRING]).stdout.strip()

    def run(self, argv: list[str], *, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run ``ceph``, ``rbd`` or ``rados`` on the node as this cluster's admin."""
        return self.node.run(["env", f"CEPH_CONF={CONFIG}", *argv], check=check, timeout=START_TIMEOUT)

    def start(self, daemon: str) -> None:
        """Start "mon", "osd", "mgr" or "mds"; also after ``stop`` or a reboot of the node."""
        argv = [f"ceph-{daemon}", "-f", "-c", CONFIG, "-i", DAEMON_IDS[daemon]]
        self.node.run(["systemd-run", "--collect", f"--unit={_unit(daemon)}", *argv])

    def stop(self, daemon: str) -> None:
        self.node.systemctl("stop", _unit(daemon))

    def freeze(self, daemon: str) -> None:
        """Pause a daemon, so that its clients hang."""
        self.node.systemctl("kill", "--signal=STOP", _unit(daemon))

    def thaw(self, daemon: str) -> None:
        self.node.systemctl("kill", "--signal=CONT", _unit(daemon))

    def _script(self, lines: str) -> None:
        self.run(["sh", "-ec", f"cd {shlex.quote(HOME)}\n{lines}"])

    def _wait(self, argv: list[str], text: str, what: str) -> None:
        wait_for(
            lambda: text in self.run(argv, check=False).stdout,
            timeout=START_TIMEOUT,
            period=1.0,
            slowness=self.node.slowness,
            what=what,
        )


def _unit(daemon: str) -> str:
    return f"external-ceph-{daemon}.service"
