"""What goes in and out of `corosync_conf_machine`, and what a node keeps for it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field

from quorate.cfs.conf_report import Report


@dataclass(frozen=True, slots=True)
class Saved:
    """What a node must know again after a restart."""

    confirmed: bytes = b""
    undone: str = ""
    """The cluster's text from which this node went back."""
    tried: str = ""
    needed: tuple[str, ...] = ()
    """The members that have to run `tried`: those that were online when it came."""
    lowered: bool = False
    """Those that are there do not have the votes for quorum, so it may be missing after the reload."""

    def to_text(self) -> bytes:
        """The confirmed file as it is, so that a person can use it, behind a line with the rest."""
        rest = {key: value for key, value in asdict(self).items() if key != "confirmed" and value}
        return b"# " + json.dumps(rest).encode() + b"\n" + self.confirmed

    @classmethod
    def from_text(cls, text: bytes) -> Saved:
        """Raises ValueError for what `to_text` does not write."""
        head, _, confirmed = text.partition(b"\n")
        rest = json.loads(head.removeprefix(b"# "))
        if not isinstance(rest, dict):
            raise ValueError("the first line is no object")
        return cls(
            confirmed=confirmed,
            undone=str(rest.get("undone", "")),
            tried=str(rest.get("tried", "")),
            needed=tuple(map(str, rest.get("needed", ()))),
            lowered=bool(rest.get("lowered", False)),
        )


@dataclass(frozen=True, slots=True)
class PeerState:
    """Corosync on a member outside this node's partition. ``running``: its config_version."""

    running: int
    quorate: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Seen:
    """``online``: names of the members, this node among them. ``reports``: of the others."""

    now: float
    cluster: bytes | None
    """The text in `/etc/pve`."""
    host: bytes | None
    running: int | None = None
    """The version that Corosync works with; None: it does not run."""
    reload_failed: bool = False
    """The last `Reload` was refused."""
    quorate: bool = False
    online: frozenset[str] = frozenset()
    reports: Mapping[str, Report] = field(default_factory=dict)
    refusal: str | None = None
    """Why Corosync here would not work with ``cluster``."""
    leads: bool = False
    """This node made the change, and has all load it."""
    watchdog: bool = False
    """HA resets this node if it stays without quorum."""
    peers: Mapping[str, PeerState] | None = None
    """The members that responded to `QueryPeers`; only set in the step after it."""


@dataclass(frozen=True, slots=True)
class WriteHost:
    text: bytes


@dataclass(frozen=True, slots=True)
class Reload:
    """On all nodes of the partition."""


@dataclass(frozen=True, slots=True)
class Restart:
    """Corosync on this node, unless a person has stopped it."""


@dataclass(frozen=True, slots=True)
class QueryPeers:
    """Fill `Seen.peers`."""


@dataclass(frozen=True, slots=True)
class Save:
    saved: Saved


@dataclass(frozen=True, slots=True)
class Publish:
    """Make this the cluster's file, if that is still the one with the mark ``instead``."""

    text: bytes
    instead: str


@dataclass(frozen=True, slots=True)
class Log:
    text: str
    is_warning: bool = False


Action = WriteHost | Reload | Restart | QueryPeers | Save | Publish | Log
