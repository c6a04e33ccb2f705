"""Lowers the QDevice's timeouts for fast failover, and restores them."""

from __future__ import annotations

import copy
import re
from typing import Final

from quorate.cluster import conffile
from quorate.cluster.ha_guard import ha_disarmed
from quorate.cluster.links.link_change import wait_until_confirmed
from quorate.cluster.quorum_device.qdevice import FAST_TIMEOUTS, device_of
from quorate.cluster.quorum_device.qdevice_setup import on_node, require_all_online, wait_until_connected
from quorate.cluster.remote import Remote
from quorate.corosync.conf import CorosyncConf, text_of, to_text
from quorate.corosync.conf_changes import mark_of
from quorate.node.host import Host
from quorate.node.locks import config_change_lock

DEFAULT_TIMEOUTS: Final = {"timeout": 10_000, "sync_timeout": 30_000}
"""Milliseconds; see corosync-qdevice(8)."""


def set_timeouts(host: Host, *, fast: bool) -> None:
    """Change the timeouts, if there is a QDevice, and restart its daemons. Repeat it after a failure.

    Raises ClusterError, CfsError or CommandError.
    """
    conf = conffile.read(host)
    if (device := device_of(conf)) is None:
        return
    wanted = with_timeouts(conf, fast=fast)
    online = [node for node, member in host.cfs.members().nodes.items() if member.online]
    if wanted.quorum == conf.quorum and not any(_is_outdated(host, node, conf) for node in online):
        return
    nodes = sorted(require_all_online(host).nodes)
    # Corosync reloads the timeouts but the daemons do not, so the QDevice's vote comes and goes meanwhile.
    with ha_disarmed(host):
        if wanted.quorum != conf.quorum:
            host.out.line(f"{'lowering' if fast else 'restoring'} the QDevice's timeouts in corosync.conf")
            with config_change_lock(host):
                written = conffile.activate(host, with_timeouts(conffile.read(host), fast=fast))
            wait_until_confirmed(host, mark_of(to_text(written)))
        for node in nodes:
            host.out.line(f"restarting corosync-qdevice on '{node}'")
            on_node(host, node, "systemctl restart corosync-qdevice")
            wait_until_connected(host, node, str(device.get("host", "")))


def with_timeouts(conf: CorosyncConf, *, fast: bool) -> CorosyncConf:
    """Return the config with timeouts no longer than the fast ones, or with the defaults in their place."""
    changed = copy.deepcopy(conf)
    device = changed.quorum.get("device")
    if isinstance(device, dict):
        for key, value in timeouts(conf).items():
            if fast and value > FAST_TIMEOUTS[key]:
                device[key] = str(FAST_TIMEOUTS[key])
            elif not fast and value == FAST_TIMEOUTS[key]:
                # Spelled out: a running Corosync keeps the value of a key that was removed.
                device[key] = str(DEFAULT_TIMEOUTS[key])
    return changed


def timeouts(conf: CorosyncConf) -> dict[str, int]:
    """Return the QDevice's configured or default timeouts."""
    device = conf.quorum.get("device")
    texts = {key: text_of(device, key) for key in DEFAULT_TIMEOUTS} if isinstance(device, dict) else {}
    return DEFAULT_TIMEOUTS | {key: int(text) for key, text in texts.items() if text and text.isdecimal()}


def _is_outdated(host: Host, node: str, conf: CorosyncConf) -> bool:
    """Return whether a node's daemon runs with other timeouts than the configured ones."""
    status = Remote(host, node).run("corosync-qdevice-tool -sv", check=False).stdout
    running = re.findall(r"^(?:Sync )?HB interval:\s+(\d+)ms", status, re.MULTILINE)[:2]
    return bool(running) and list(map(int, running)) != list(timeouts(conf).values())
