"""The error of loading firewall rules."""

from quorate.node.net.vlan_bridges import BridgeError


class FirewallError(BridgeError):
    """Rules could not be loaded. The previous rules are still active."""
