"""Finds the monitors in ceph.conf, in all the ways in which Ceph's clients do. No I/O."""

from __future__ import annotations

from typing import Final

from quorate.config.ceph import CephConf
from quorate.storage.backends.ceph.client import parse_monitors
from quorate.storage.names import StorageError

CLIENT_SECTIONS: Final = ("client.admin", "client", "global")
_OPTIONS: Final = ("mon_host", "mon_host_override", "monmap", "mon_dns_srv_name")


def names_monitors(conf: CephConf) -> bool:
    """Return whether the file refers to any monitor. Older files have only the sections ``[mon.NAME]``."""
    return bool(conf.ids("mon")) or any(conf.get(name, key) for name in CLIENT_SECTIONS for key in _OPTIONS)


def monitor_address(conf: CephConf, name: str) -> str:
    """Return the address in a monitor's section, without its port; empty if it has no valid one."""
    try:
        monitors = parse_monitors(
            conf.get(f"mon.{name}", "public_addr") or conf.get(f"mon.{name}", "mon_addr")
        )
    except StorageError:
        return ""
    return monitors[0].host if monitors else ""
