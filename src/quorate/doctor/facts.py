"""What `rules` judges: all that was found out about this node and its cluster. Pure data.

What could not be found out is None, or missing; ``unchecked`` says why.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from quorate.doctor.problems import Trouble

ACCEPTED_VOLUMES: Final = "/etc/pve/accepted-volumes"
"""Findings that an administrator has reviewed: one `VmFinding.acceptance` per line."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """What another node said over SSH. ``offset``: seconds by which its clock is ahead of ours, give or take
    ``uncertainty``; ``key``: digest of its Corosync key; ``lists_us``: whether its corosync.conf does."""

    offset: float = 0.0
    uncertainty: float = 0.0
    corosync: str = ""
    key: str = ""
    version: int = 0
    quorate: bool = False
    lists_us: bool = True
    stopped_units: Mapping[str, str] = field(default_factory=dict)
    """The state of each daemon that should run and does not."""
    addresses: Sequence[str] = ()
    """Of its interfaces that are up."""
    down_links: Sequence[Link] = ()
    key_authorized: bool = True
    """Whether the cluster's authorized_keys has its root's key."""


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a service could not be used. ``slow``: it accepted the connection, and may only be overloaded."""

    reason: str
    slow: bool = False
    in_pvedaemon: bool = False
    """For the API: pveproxy responds, but cannot pass requests on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Readdress:
    """An unfinished address change; ``address`` is the one that completes it."""

    node: str
    link: int
    address: str
    description: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Other:
    """Another node. ``online``: in the membership; ``refusal``: why SSH did not get through."""

    address: str = ""
    online: bool | None = None
    answer: Answer | None = None
    refusal: str = ""
    has_certificate: bool | None = None
    stale_keys: bool = False
    """Whether the shared known_hosts has another key than the node itself announces."""
    pmxcfs_online: bool | None = None
    member_address: str = ""
    """Its address in .members, which migrations and the API use. Both failures are about this address."""
    link_addresses: Sequence[str] = ()
    ssh_failure: Failure | None = None
    api_failure: Failure | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Device:
    """The QDevice, as this node sees it. ``registered``: its daemon runs here; ``connected``: to the server;
    ``votes``: for the nodes that this one reaches."""

    address: str = ""
    registered: bool = True
    connected: bool = True
    votes: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class Quorum:
    votes: int
    expected: int
    needed: int
    quorate: bool
    device: Device | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """From this node to another one; latency in microseconds."""

    node: str
    number: int
    connected: bool
    address: str = ""
    local_address: str = ""
    latency: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Disk:
    """A file system of this node, in bytes."""

    path: str
    free: int
    total: int
    free_files: int | None = None
    """None: it has no fixed number of them."""
    read_only: bool = False
    """Though this node has to write there."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Certificate:
    """``begin``, ``end``: epoch seconds; ``ours``: made by the cluster, which renews it."""

    path: str
    begin: int
    end: int
    ours: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class VmFinding:
    """A volume or path in a VM's config that needs review. ``section``: None for the current config."""

    vmid: int
    section: str | None
    key: str
    name: str
    problem: str

    @property
    def acceptance(self) -> str:
        """The line in `ACCEPTED_VOLUMES` that silences the finding."""
        return f"{self.vmid} {self.key} {self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageState:
    """A storage of this node. ``failure``: why it is inactive. ``missing_tools``: each with its package.

    ``warnings``: about a thin pool, each with the command that extends it.
    """

    name: str
    failure: str = ""
    mountpoint: str | None = None
    missing_tools: Mapping[str, str] = field(default_factory=dict)
    warnings: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    node: str
    now: float
    clustered: bool = False
    """Whether this node has a configuration of Corosync."""
    mounted: bool | None = True
    """/etc/pve; None: it hangs."""
    mount_error: str = ""
    """Why /etc/pve could not be read; empty if it could, or if nothing is mounted."""
    in_cluster_conf: bool | None = None
    """Whether the corosync.conf in /etc/pve lists this node; None: there is no such file."""
    unfinished_join: str = ""
    """What a join that was cut off left on this node."""
    has_certificate: bool = True
    stopped: str = ""
    """Why Corosync does not run."""
    not_in_force: str = ""
    """Why it does not run with the cluster's corosync.conf."""
    version: int = 0
    """Of this host's corosync.conf."""
    key: str = ""
    corosync: str = ""
    unresolvable: Sequence[str] = ()
    split_risk: str = ""
    """Why parts of the cluster that do not reach each other could both have quorum."""
    quorum: Quorum | None = None
    awaited_copies: Sequence[str] = ()
    """Nodes whose pmxcfs this one waits for before it becomes writable."""
    links: Sequence[Link] = ()
    others: Mapping[str, Other] = field(default_factory=dict)
    """The other nodes of corosync.conf."""
    own: Other | None = None
    """This member, checked over the network like the others."""
    stopped_units: Mapping[str, str] = field(default_factory=dict)
    removal_logged: bool = False
    """Whether Corosync's log says that this node was removed."""
    renames: Mapping[str, str] = field(default_factory=dict)
    """The new name of each node whose rename is unfinished, by its old name."""
    readdress: Readdress | None = None
    removed: Mapping[str, Other] = field(default_factory=dict)
    """Nodes that /etc/pve still has a directory of."""
    strangers: Sequence[str] = ()
    """Addresses that are not in corosync.conf, but send to this node's Corosync with the cluster's key."""
    versions: Mapping[str, str] = field(default_factory=dict)
    """Of the product, by node."""
    disks: Sequence[Disk] = ()
    stuck: Sequence[str] = ()
    certificates: Sequence[Certificate] = ()
    vm_findings: Sequence[VmFinding] = ()
    io_errors: Sequence[int] = ()
    """The VMs that QEMU has paused after a disk error."""
    device_mismatches: Mapping[int, str] = field(default_factory=dict)
    """How the devices of a running VM differ from its config, by VMID."""
    storages: Sequence[StorageState] = ()
    zfs_pools: Mapping[str, str] = field(default_factory=dict)
    """The health of each imported pool."""
    zfs_troubles: Sequence[Trouble] = ()
    failing_disks: Mapping[str, str] = field(default_factory=dict)
    """Model and serial number, by path."""
    unchecked: Sequence[str] = ()
