"""All paths, ports and names that the programs use, in one object.

Other modules resolve host paths through it. The defaults follow the manual; tests and labs pass in their own
instance.
"""

from __future__ import annotations

from dataclasses import field
from pathlib import Path

from quorate.base.dataclass import dataclass

GROUP = "www-data"
"""Group of everything in the mount, and of pveproxy."""

PACKAGE_DIR = Path(__file__).resolve().parents[1]
PROGRAM_DIR = PACKAGE_DIR.parents[1]
"""In a source checkout, the parent of src/ and web/. An installed package contains the built web UI."""

API_PORT = 8006
MEMBER_SERVER_NAME = "cluster-member.invalid"
"""A TLS client that asks pveproxy for this name gets the certificate from the cluster's CA, never a custom
one. So the renewal of a custom certificate affects neither other nodes nor join tokens."""
CONSOLE_PORTS = range(5900, 6000)
"""Where consoles listen, on 127.0.0.1 alone."""
API_VERSION = "9.2.0"
"""The API version that clients compare against, which is independent of the package's version."""
JOIN_API_VERSION = 1
OWN_JOIN_VERSION = 1001
"""What this node sends as ``apiversion`` when it joins: it knows VNets and sites. A member accepts any
version that is not too low, and Proxmox VE's will not get this high."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The paths of one node. ``root`` is the prefix of all of them (``/`` on a real host)."""

    root: Path = field(default_factory=lambda: Path("/"))

    def at(self, path: str) -> Path:
        """The absolute host path ``path`` seen below ``root``."""
        return self.root / path.lstrip("/")

    # The cluster file system
    @property
    def mountpoint(self) -> Path:
        return self.at("/etc/pve")

    @property
    def state_dir(self) -> Path:
        return self.at("/var/lib/pve-cluster")

    @property
    def database(self) -> Path:
        return self.state_dir / "config.db"

    @property
    def lockfile(self) -> Path:
        return self.state_dir / ".pmxcfs.lockfile"

    @property
    def history(self) -> Path:
        return self.state_dir / "history.db"

    @property
    def backup_dir(self) -> Path:
        return self.state_dir / "backup"

    @property
    def confirmed_corosync_conf(self) -> Path:
        """The last corosync.conf that worked on all members, kept for rollback."""
        return self.state_dir / "corosync.conf.confirmed"

    @property
    def run_dir(self) -> Path:
        return self.at("/run/pve-cluster")

    @property
    def restart_flag(self) -> Path:
        return self.run_dir / "cfs-restart-flag"

    @property
    def pidfile(self) -> Path:
        return self.at("/run/pve-cluster.pid")

    @property
    def statd_pidfile(self) -> Path:
        return self.at("/run/pvestatd.pid")

    @property
    def ipc_dir(self) -> Path:
        """Control files of the clients of the file system's IPC."""
        return self.run_dir / "ipc"

    @property
    def rrd_dir(self) -> Path:
        return self.at("/var/lib/rrdcached/db")

    @property
    def rrdcached_socket(self) -> Path:
        return self.at("/var/run/rrdcached.sock")

    # Corosync
    @property
    def corosync_dir(self) -> Path:
        return self.at("/etc/corosync")

    @property
    def corosync_conf(self) -> Path:
        """The host's copy, which corosync reads."""
        return self.corosync_dir / "corosync.conf"

    @property
    def corosync_authkey(self) -> Path:
        return self.corosync_dir / "authkey"

    @property
    def cluster_conf(self) -> Path:
        """The authoritative, cluster-wide copy."""
        return self.mountpoint / "corosync.conf"

    @property
    def qdevice_store(self) -> Path:
        return self.corosync_dir / "qdevice" / "net" / "nssdb"

    # Watchdog
    @property
    def ha_defaults(self) -> Path:
        return self.at("/etc/default/pve-ha-manager")

    @property
    def watchdog_socket(self) -> Path:
        return self.at("/run/watchdog-mux.sock")

    @property
    def watchdog_active(self) -> Path:
        """A directory that exists while the multiplexer has clients."""
        return self.at("/run/watchdog-mux.active")

    @property
    def watchdog_lock(self) -> Path:
        return self.at("/run/watchdog-mux.lock")

    @property
    def watchdog_status(self) -> Path:
        return self.at("/run/watchdog-mux.status")

    @property
    def paused_guests(self) -> Path:
        """A directory with a file for each guest that the multiplexer has paused, named by its SID."""
        return self.at("/run/watchdog-mux.paused")

    @property
    def watchdog_dir(self) -> Path:
        """The records from which a reset is reported after the next boot."""
        return self.at("/var/lib/watchdog-mux")

    # Secure shell
    @property
    def ssh_dir(self) -> Path:
        return self.at("/etc/ssh")

    @property
    def root_ssh_dir(self) -> Path:
        return self.at("/root/.ssh")

    # Consoles
    @property
    def login_program(self) -> Path:
        """The program that a node console runs."""
        return self.at("/bin/login")

    # Local locks, API, tasks
    @property
    def pvecm_lock(self) -> Path:
        return self.at("/var/lock/pvecm.lock")

    @property
    def host_files_lock(self) -> Path:
        """Held while a program changes the host's own files: network, names, time zone."""
        return self.at("/var/lock/pve-host-files.lock")

    @property
    def api_socket(self) -> Path:
        """Where pvedaemon listens (0660 root:www-data)."""
        return self.at("/run/pvedaemon/api.sock")

    @property
    def daemon_pidfile(self) -> Path:
        return self.at("/run/pvedaemon.pid")

    @property
    def proxy_pidfile(self) -> Path:
        """Stored in a directory that www-data owns."""
        return self.at("/run/pveproxy/pveproxy.pid")

    @property
    def graph_dir(self) -> Path:
        """Cache of recently requested graphs."""
        return self.at("/run/pvedaemon/graphs")

    @property
    def task_dir(self) -> Path:
        return self.at("/var/log/pve/tasks")

    @property
    def proxy_log_dir(self) -> Path:
        """pveproxy's access log (0700 www-data)."""
        return self.at("/var/log/pveproxy")

    @property
    def proxy_config(self) -> Path:
        """pveproxy's access restrictions and TLS settings."""
        return self.at("/etc/default/pveproxy")

    @property
    def web_dir(self) -> Path:
        """The built web interface."""
        packaged = PACKAGE_DIR / "web"
        return packaged if packaged.is_dir() else PROGRAM_DIR / "web/dist"

    @property
    def host_files(self) -> Path:
        """The systemd units, PAM config and other files to install on a host. Only in a wheel."""
        return PACKAGE_DIR / "host"
