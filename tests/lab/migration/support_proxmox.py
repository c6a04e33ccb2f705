"""Makes a lab node appear to run Proxmox VE."""

from pathlib import Path

from tests.lab.ha.support_health import sh

STAND_IN = Path(__file__).with_name("proxmox_stand_in.sh")
COMMANDS = """
systemctl stop pvestatd
for name in qm pct pvesm pvesr; do
    printf '#!/usr/bin/perl\\nexec "sh", "/root/stand-in.sh", "%s", @ARGV;\\n' $name > /usr/local/sbin/$name
    chmod +x /usr/local/sbin/$name
done
"""
VERSION = """from quorate.node.host import Host
Host().cfs.status_set("kv/version-info", b'{"version": "9.2.6", "release": "9.2", "repoid": "0123"}')"""


def disguise(node):
    """Its own commands stay available in /usr/bin."""
    node.write_file("/root/stand-in.sh", STAND_IN.read_text())
    sh(node, COMMANDS)
    node.python(VERSION)
