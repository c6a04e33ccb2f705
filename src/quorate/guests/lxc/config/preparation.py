"""Completes and checks new values of a container's options before they are stored."""

from __future__ import annotations

from collections.abc import Mapping

from quorate.base.errors import raising
from quorate.guests.core.config.cluster_defaults import new_mac, styled_tags
from quorate.guests.core.errors import GuestError
from quorate.guests.core.hook_scripts import script_command
from quorate.guests.lxc.config.options import NICS, Nic, mount_points, nics
from quorate.node.host import Host


def prepare_values(host: Host, values: Mapping[str, str], before: Mapping[str, str]) -> dict[str, str]:
    """Return ``values`` with MAC addresses, NIC types and styled tags. Raises GuestError.

    ``before``: the options that stay or are replaced; empty for a new container. A NIC that is sent again
    without ``hwaddr`` keeps its address.
    """
    result = dict(values)
    with raising(GuestError, ValueError):
        for key in (key for key in NICS if values.get(key)):
            nic = Nic.parse(key, values[key])
            hwaddr = nic.hwaddr or _old_hwaddr(key, before) or new_mac(host)
            result[key] = nic.with_options(hwaddr=hwaddr, type="veth").to_text()
        after = {key: value for key, value in {**before, **result}.items() if value}
        if any(values.get(key) for key in NICS):
            _check_unique("interface name", {nic.key: nic.name for nic in nics(after)}, values)
        if any(key.startswith("mp") and value for key, value in values.items()):
            _check_unique("directory", {mount.key: mount.path for mount in mount_points(after)}, values)
    if values.get("tags"):
        result["tags"] = styled_tags(host, values["tags"])
    if values.get("hookscript") and values["hookscript"] != before.get("hookscript"):
        script_command(host, values["hookscript"])
    return result


def _old_hwaddr(key: str, before: Mapping[str, str]) -> str | None:
    try:
        return Nic.parse(key, before.get(key, "")).hwaddr
    except ValueError:  # a broken value must be replaceable
        return None


def _check_unique(what: str, names: Mapping[str, str], changed: Mapping[str, str]) -> None:
    for key, name in names.items():
        other = next((other for other in names if other != key and names[other] == name), None)
        if other is not None and key in changed:
            raise ValueError(f"{key}: the {what} '{name}' is already used by {other}")
