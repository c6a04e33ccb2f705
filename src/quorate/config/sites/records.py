"""The formats of ``sites/peers/NAME.json`` and ``sites/guests/VMID.json``. Pure; parsers raise ValueError."""

from __future__ import annotations

from dataclasses import field, fields, replace
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.config.maintenance.fields import dump_object, parse_record, without_version
from quorate.config.sites.ownership import Ownership, Role

STANDBY_LOCK: Final = "standby"
"""The ``lock`` in the config of a guest that the other site owns."""
JOB: Final = "0-0"
"""Names the states of all runs to a site. It is the same at both sites, and no guest has the VMID 0."""
PORT: Final = 8016
LINK_PATH: Final = "/link/1"
"""The link's WebSocket, on `PORT`, and for a migration on the API's port."""
API_SOCKET: Final = "/run/pve-sites/api.sock"
"""Where ``pveproxy`` passes that WebSocket on."""
NAME_PATTERN: Final = r"[a-z][a-z0-9-]{0,30}[a-z0-9]"
DEFAULT_MAX_LOSS: Final = 60
DEFAULT_KEEP: Final = "keep-hourly=24,keep-daily=14"
WAIT_FOREVER: Final = -1
MIGRATING: Final = "migrating"
"""The owner's `Link.phase` during a live move, until its QEMU has exited or the guest has continued."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """Another cluster. Only the site that has joined dials, so only that has ``addresses``."""

    name: str = ""
    id: str = ""
    """What the other cluster calls itself; empty until it has used the invitation."""
    addresses: list[str] = field(default_factory=list)
    is_invited: bool = False
    """It may dial this site with a token, whichever site has dialed so far."""
    fingerprint: str = ""
    """SHA-256 of the certificate at those addresses; empty if a trusted CA has signed it."""
    target_storage: str = ""
    target_bridge: str = ""
    keep: str = ""
    bwlimit: int = 0
    """KiB/s."""
    allows_privileged: bool = False
    migration: dict[str, Any] = field(default_factory=dict)
    """Only if the pairing serves one ``remote-migrate``. At the source: its ``task``, and perhaps the
    ``timeout`` of the shutdown. At the target: its ``user``, ``time`` and authorized ``nics``."""
    extra: dict[str, Any] = field(default_factory=dict)

    @property
    def pool(self) -> str:
        return f"site-{self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """Ties a guest to its counterpart at another site. Both have the same ``id``."""

    id: str = ""
    site: str = ""
    """The `Site.id`: a later site of the same name may be another cluster."""
    ownership: Ownership = field(default_factory=Ownership)
    is_sending: bool = False
    max_loss: int = DEFAULT_MAX_LOSS
    wait: int = WAIT_FOREVER
    """Seconds after which the guest starts without clearance."""
    phase: str = "parked"
    """How far its node has followed the ownership: ``active``, ``halting``, `MIGRATING` or ``parked``."""
    is_live: bool = False
    """The present request, of either site, is for the running guest."""
    should_start: bool = False
    """Start the guest when it becomes active."""
    has_copy: bool = False
    """The guest has been copied whole, in either direction."""
    point: int = 0
    """The recovery point to which the disks must return before the guest becomes active."""
    is_torn: bool = False
    """Some of them have, so they fit together only once all have."""
    is_home: bool = False
    """The guest was created at this site."""
    disks: dict[str, Any] = field(default_factory=dict)
    """By the number that both sites use for a disk: its key, volume and size at this site."""
    described: dict[str, Any] = field(default_factory=dict)
    """While parked: the other site's options as they were last applied, so that only changes are."""
    dropped: list[str] = field(default_factory=list)
    """What the standby's config lacks."""
    ha_state: str = ""
    disabled_jobs: list[str] = field(default_factory=list)
    """With ``ha_state``: what was suspended when the guest left."""
    problem: str = ""
    """Why the last move has failed."""
    rehearsal: dict[str, Any] = field(default_factory=dict)
    extra: dict[str, Any] = field(default_factory=dict)

    @property
    def is_active(self) -> bool:
        """Return whether the guest is an ordinary one of this site."""
        return self.ownership.may_run and self.phase == "active"

    @property
    def is_migration(self) -> bool:
        """Return whether it serves a ``remote-migrate``, whose site has the link's own ID."""
        return self.id == self.site

    @property
    def is_parked(self) -> bool:
        """Return whether the guest is out of this site's service, because the other site owns it."""
        return self.ownership.role is not Role.OWNER and self.phase == "parked"

    @property
    def is_settled(self) -> bool:
        if self.ownership.role is Role.RELEASED and self.phase == MIGRATING:
            return True  # a refusal would resume the guest
        if self.ownership.role is not Role.OWNER:
            return self.phase == "parked"
        return self.is_active and not (
            self.should_start or self.is_live or self.ha_state or self.disabled_jobs
        )

    def volumes(self) -> dict[str, str]:
        """Return the volume IDs by number."""
        return {number: volid for number, (_, volid, _) in self.disks.items()}


def parse_site(values: object) -> Site:
    return parse_record(Site, values)


def parse_link(values: object) -> Link:
    rest = without_version(values)
    stored = dict(rest.pop("ownership"))
    known = {each.name: stored[each.name] for each in fields(Ownership)}
    known["role"] = Role(known["role"])
    link = parse_record(Link, {"version": 1, **rest})
    if not (link.id and link.site):
        raise ValueError("it names no link or no site")
    return replace(link, ownership=Ownership(**known))


def dump_record(record: Site | Link) -> bytes:
    return dump_object(record)
