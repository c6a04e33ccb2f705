"""Whether the cluster's corosync.conf replaces the host's (core 8.3). Pure."""

from __future__ import annotations

from quorate.base.dataclass import dataclass
from quorate.corosync.conf import config_version


@dataclass(frozen=True, slots=True)
class Decision:
    """The action to take. ``problem`` is the log message if the text was rejected."""

    write: bool
    reload: bool = False
    """Whether a reload makes sense: there was an older configuration that Corosync may be running with."""
    problem: str | None = None


def decide(new: bytes | None, old: bytes | None) -> Decision:
    """Whether ``new`` (the tree's text) shall replace ``old`` (the host's; None: no such file)."""
    if not new:
        return Decision(write=False)
    new_version = config_version(new)
    if new_version == 0:
        return Decision(write=False, problem="the cluster's corosync.conf has no config_version, not used")
    if new == old:
        return Decision(write=False)
    old_version = config_version(old) if old is not None else 0
    if new_version < old_version:
        return Decision(
            write=False,
            problem=f"the cluster's corosync.conf has version {new_version}, older than version "
            f"{old_version} on this host: the host's file is kept",
        )
    return Decision(write=True, reload=old_version != 0)
