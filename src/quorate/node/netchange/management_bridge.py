"""Plans how the interface that carries the node's address becomes the port of a bridge for guests."""

from __future__ import annotations

import json
from contextlib import suppress

from quorate.base.dataclass import dataclass
from quorate.config.lines import decode, encode
from quorate.node.files import HostFileError, changing, read_file
from quorate.node.host import AddressError, Host
from quorate.node.net import ifaceedit
from quorate.node.net.network import FILE, Network, read_network, sourced_interfaces, write_changes
from quorate.node.netchange.bridge_edit import stale_commands, with_bridge
from quorate.node.netchange.managers import require_unmanaged
from quorate.node.netchange.tools import check_tools
from quorate.node.netchange.witnesses import default_interface


@dataclass(frozen=True, slots=True)
class BridgePlan:
    """``network`` has the change as its pending content."""

    port: str
    bridge: str
    network: Network


def plan_bridge(host: Host, bridge: str, port: str | None = None) -> BridgePlan:
    """Plan the bridge without changing anything. Raises HostFileError.

    ``port`` defaults to the management interface.
    """
    settings = host.settings
    port = port or _management_interface(host)
    device = settings.at("/sys/class/net") / port
    if not device.exists():
        raise HostFileError(f"node '{host.node}' has no interface '{port}'")
    if (device / "bridge").is_dir():
        raise HostFileError(f"'{port}' is a bridge already: guests can use it")
    if (device / "master").is_symlink():
        raise HostFileError(f"'{port}' is a port of '{(device / 'master').readlink().name}': use that")
    if (device / "wireless").is_dir():
        raise HostFileError(f"'{port}' is wireless, and cannot be bridged: use a cable, or NAT for guests")
    require_unmanaged(settings, [port])
    network = read_network(settings)
    present = Network(network.present, network.present, False).text
    _check_configuration(host, present, port, bridge)
    content = encode(with_bridge(present, port, bridge, read_file(device / "address").decode().strip()))
    if network.is_pending and network.content != content:
        raise HostFileError(
            "other network changes are pending: apply them, or discard them with 'pvenode network revert'"
        )
    check_tools(host, network.present, content)
    return BridgePlan(port, bridge, Network(content, network.present, True))


def stale_hooks(host: Host, plan: BridgePlan) -> list[str]:
    """Describe the commands of other interfaces that name the port, such as NAT for guests."""
    texts = {FILE: plan.network.text}
    for path, _ in sourced_interfaces(host.settings, plan.network.text):
        texts[path] = decode(read_file(host.settings.at(path)))
    return [
        f"{path}: '{iface}' has a command that must name '{plan.bridge}' instead of '{plan.port}': {line}"
        for path, text in texts.items()
        for iface, line in stale_commands(text, plan.port)
    ]


def stage_bridge(host: Host, bridge: str, port: str | None = None) -> BridgePlan:
    """Save the plan as the pending change. Raises HostFileError."""
    with changing(host.settings):
        plan = plan_bridge(host, bridge, port)
        write_changes(host.settings, read_network(host.settings), plan.network.text)
    return plan


def _check_configuration(host: Host, text: str, port: str, bridge: str) -> None:
    sourced = {str(each["iface"]): path for path, each in sourced_interfaces(host.settings, text)}
    if (
        bridge in {*ifaceedit.defined(text), *sourced}
        or host.settings.at(f"/sys/class/net/{bridge}").exists()
    ):
        raise HostFileError(f"'{bridge}' exists already: choose another name")
    if port in sourced:
        advice = ""
        if "cloud-init" in sourced[port]:
            advice = (
                ", and put 'network: {config: disabled}' into /etc/cloud/cloud.cfg.d/99-network.cfg,"
                " or cloud-init writes it again"
            )
        raise HostFileError(f"'{port}' is configured in '{sourced[port]}': move that into '{FILE}'{advice}")
    if port not in ifaceedit.defined(text):
        raise HostFileError(f"'{port}' is not configured in '{FILE}': add its addresses there first")
    if port in ifaceedit.left_alone(text):
        raise HostFileError(f"the configuration of '{port}' has a form that can only be edited by hand")


def _management_interface(host: Host) -> str:
    with suppress(AddressError):
        found = host.run(["ip", "-json", "address", "show", "to", host.local_ip()], check=False).stdout
        for link in json.loads(found.strip() or "[]"):
            if link.get("ifname", "lo") != "lo":
                return str(link["ifname"])
    if (name := default_interface(host)) is not None:
        return name
    raise HostFileError("no interface has the node's address or the default route: name one with 'iface'")
