"""The features of Proxmox VE that quorate lacks, with what to do instead. docs/missing.md describes them.

Commands and API paths are refused from this table. A parameter names its feature in `Parameter.unsupported`.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class Feature(NamedTuple):
    """``commands``: full names. ``paths``: each includes those below it, and ``*`` is any one component."""

    name: str
    alternative: str
    commands: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()

    @property
    def refusal(self) -> str:
        return f"not supported: {self.name} ({self.alternative})"


def _of_guests(*names: str) -> tuple[str, ...]:
    return tuple(f"/nodes/*/{kind}/*/{name}" for kind in ("qemu", "lxc") for name in names)


_NO_ENCRYPTION: Final = "remove the option, and the VM runs with unencrypted memory"
_TERMINAL: Final = "open a terminal instead, in the API with 'termproxy'"

CONTAINER_SUSPEND: Final = Feature("suspending a container", "shut it down instead")
CONTAINER_VNC: Final = Feature("a container's console over VNC", _TERMINAL)
VNC_SHELL: Final = Feature("a node's shell over VNC", _TERMINAL)
CEPH_SOURCES: Final = Feature("choosing Ceph's repository or version", "the node's apt sources decide")
EVPN: Final = Feature(
    "EVPN and SDN controllers",
    "'pvecm network create' gives a network with a gateway on every node",
    paths=("/cluster/sdn/controllers", "/nodes/*/sdn/zones/*/ip-vrf", "/nodes/*/sdn/vnets/*/mac-vrf"),
)
FABRICS: Final = Feature(
    "SDN fabrics",
    "list the nodes' addresses in the zone's 'peers'",
    paths=(
        *("/cluster/sdn/fabrics", "/cluster/sdn/prefix-lists", "/cluster/sdn/route-maps"),
        "/nodes/*/sdn/fabrics",
    ),
)
SDN_DNS: Final = Feature(
    "SDN DNS plugins", "a network of 'pvecm network create' resolves its guests", paths=("/cluster/sdn/dns",)
)
EXTERNAL_IPAM: Final = Feature("external IPAMs", "use the built-in IPAM 'pve'", paths=("/cluster/sdn/ipams",))

FEATURES: Final = (
    # Guests
    Feature(
        "migration from a Proxmox VE cluster",
        "back the guest up, and restore it here",
        paths=_of_guests("mtunnel", "mtunnelwebsocket"),
    ),
    CONTAINER_SUSPEND,
    CONTAINER_VNC,
    Feature(
        "live migration from Proxmox VE",
        "shut the VM down and migrate it offline",
        paths=("/nodes/*/qemu/*/dbus-vmstate",),
    ),
    Feature(
        "SPICE", "use the VNC or serial console", paths=(*_of_guests("spiceproxy"), "/nodes/*/spiceshell")
    ),
    Feature("import from ESXi", "copy the stopped VM over SSH with 'qm import-vm'"),
    Feature("VMs of other architectures", "only x86-64 VMs run"),
    Feature("AMD SEV", _NO_ENCRYPTION),
    Feature("Intel TDX", _NO_ENCRYPTION),
    Feature(
        "enrolling newer Secure Boot certificates",
        "update them from within the guest",
        ("qm enroll-efi-keys",),
    ),
    # Storage
    Feature("ZFS over iSCSI", "use a storage of type 'iscsi' with LVM on it, or 'nfs'"),
    Feature("user-mode iSCSI", "use type 'iscsi'"),
    Feature("choosing Ceph's authentication method", "leave the option out, and supply a keyring"),
    CEPH_SOURCES,
    Feature(
        "purging Ceph",
        "remove its pools, OSDs, managers and monitors one by one",
        ("pveceph purge",),
    ),
    Feature(
        "destroying a CephFS", "remove its storage, and use Ceph's own 'ceph fs rm'", ("pveceph fs destroy",)
    ),
    Feature(
        "Ceph's daemon metadata",
        "use Ceph's own 'ceph osd metadata', 'ceph mon metadata' and 'ceph-volume lvm list'",
        ("pveceph osd details",),
        ("/cluster/ceph/metadata", "/nodes/*/ceph/osd/*/metadata", "/nodes/*/ceph/osd/*/lv-info"),
    ),
    Feature("Ceph's log", "use Ceph's own 'ceph log last'", paths=("/nodes/*/ceph/log",)),
    Feature("Ceph's CRUSH map", "use Ceph's own 'ceph osd crush dump'", paths=("/nodes/*/ceph/crush",)),
    Feature(
        "single values of Ceph's configuration",
        "use Ceph's own 'ceph config get'",
        paths=("/nodes/*/ceph/cfg/value",),
    ),
    # Cluster services
    EVPN,
    FABRICS,
    SDN_DNS,
    EXTERNAL_IPAM,
    Feature("VNets in a node's interfaces", "create the VNet in /cluster/sdn/vnets"),
    Feature("Faucet zones", "use a zone of type 'vlan' or 'vxlan'"),
    Feature("Open vSwitch", "use Linux bridges, bonds and VLANs"),
    Feature("OpenTelemetry", "let the collector scrape /metrics, or push to it as to InfluxDB"),
    Feature(
        "editing repositories", "edit the files in /etc/apt on the node", paths=("/nodes/*/apt/repositories",)
    ),
    VNC_SHELL,
    Feature("subscriptions", "quorate needs none", paths=("/nodes/*/subscription",)),
    Feature("batches of API calls", "send the calls one by one", paths=("/nodes/*/execute",)),
    Feature(
        "one-word aliases of pveceph",
        "name the object first, as in 'pveceph osd create' and 'pveceph pool ls'",
        (
            *(
                f"pveceph {verb}{noun}"
                for verb in ("create", "destroy")
                for noun in ("mon", "mgr", "osd", "pool")
            ),
            "pveceph lspools",
        ),
    ),
)


def refusal_of(name: str) -> str:
    """Return the message for a parameter that needs the feature with this name."""
    return next((each.refusal for each in FEATURES if each.name == name), f"not supported: {name}")


def feature_of_command(command: str) -> Feature | None:
    """``command``: the program and the command's words."""
    return next((each for each in FEATURES if command in each.commands), None)


def feature_at(path: str) -> Feature | None:
    """Return the feature that explains why an operation at ``path`` does not exist."""
    parts = [part for part in path.split("/") if part]
    for feature in FEATURES:
        for pattern in (each.split("/")[1:] for each in feature.paths):
            pairs = zip(pattern, parts, strict=False)
            if len(parts) >= len(pattern) and all(wanted in ("*", part) for wanted, part in pairs):
                return feature
    return None
