"""Which state of the other site's guest a standby's disks have, and the config that belongs to it.

The disks are committed on this node, and the config is in /etc/pve. So a run's `Copy` is stored before its
commit, and `recover` completes the config after a crash in between. Hold `excluding_site_runs`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import raising
from quorate.base.records import Record
from quorate.cfs.sites import store as records
from quorate.config.guest import GuestFile
from quorate.config.lines import encode
from quorate.config.sites.ownership import Role, received
from quorate.config.sites.records import STANDBY_LOCK, Link
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.migration.disks import DEFAULT, parse_map
from quorate.sites.description import Description
from quorate.sites.errors import SiteError
from quorate.sites.filtering import find_gap
from quorate.sites.kinds.table import KINDS
from quorate.sites.standby.config import apply_disks, apply_options, disconnected_nics
from quorate.sites.standby.privileges import has_id_map
from quorate.storage.replicas.paths import durable_directory
from quorate.storage.replicas.record import Entry
from quorate.storage.replicas.store import Store
from quorate.storage.storages import Storages

FILE: Final = "site.json"


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    state: str
    time: float
    """By this site's clock; the guest had the state no earlier."""
    description: Description
    volumes: Mapping[str, str]
    """By number."""
    is_own: bool = False
    """This site has sent it, before a planned move."""

    def to_json(self) -> dict[str, Any]:
        plain = {"state": self.state, "time": self.time, "volumes": self.volumes, "is_own": self.is_own}
        return {**plain, "description": self.description.to_json()}

    @classmethod
    def from_json(cls, values: Mapping[str, Any]) -> Copy:
        return cls(**{**values, "description": Description.from_json(values["description"])})


def read_copy(config: ConfigStore, link: Link) -> Copy | None:
    return _read(config, link)[0]


def write_copy(config: ConfigStore, link: Link, current: Copy | None, coming: Copy | None = None) -> None:
    values = {"link": link.id, "copies": [each and each.to_json() for each in (current, coming)]}
    _record(config).write(values if current or coming else None)


def recover(config: ConfigStore, store: Store, link: Link) -> tuple[Link, Copy | None]:
    """Finish or forget a run that was about to commit. Raises QuorateError."""
    current, coming = _read(config, link)
    if coming is None:
        return link, current
    with store.locked() as record:
        entries = [record.volumes.get(volid, Entry()) for volid in coming.volumes.values()]
    if all(coming.state in entry.states for entry in entries):
        return adopt(config, link, coming), coming
    write_copy(config, link, current)
    return link, current


def adopt(config: ConfigStore, link: Link, copy: Copy) -> Link:
    """Make the config and the link fit the disks, which have ``copy``. Repeatable. Raises QuorateError."""
    host, description = config.host, copy.description
    with config.opened(skiplock=True) as file:
        before = file.to_text()
        render(config, file, link, copy)
        if file.to_text() != before:
            config.write(file)
    if description.firewall != link.described.get("firewall", ""):
        path = f"firewall/{config.vmid}.fw"
        host.cfs.make_directory("firewall")
        host.cfs.write(path, encode(description.firewall)) if description.firewall else host.cfs.remove(path)
    keys = {n: [disk.key, copy.volumes[n], disk.size] for n, disk in description.disks.items()}
    has_own_map = has_id_map(KINDS[description.kind].further_dropped(file.current))
    dropped = [
        *(find_gap(host, description.firewall) if description.is_filtered else ()),
        *(key for key in description.dropped if not (has_id_map([key]) and has_own_map)),
        *disconnected_nics(file.current.values, description.options),
    ]

    def updated(old: Link) -> Link:
        return replace(
            old,
            ownership=received(old.ownership),
            has_copy=True,
            point=old.point * old.ownership.may_run,
            is_torn=old.is_torn and old.ownership.may_run,
            disks={**old.disks, **keys},
            described={"options": dict(description.options), "firewall": description.firewall},
            dropped=dropped,
        )

    if updated(link) != link:
        link = records.change_link(host.cfs, config.vmid, link.id, updated)
    write_copy(config, link, copy)
    return link


def note_delivered(store: Store, link: Link, copy: Copy, volids: Iterable[str]) -> None:
    """After a planned move the other site has all writes, so a run need not keep them as lost ones."""
    if copy.is_own and link.ownership.role in (Role.STANDBY, Role.ARRIVING):
        with store.locked() as record:
            sent = (volid for volid in volids if store.equals(volid, copy.state))
            store.update({volid: replace(record.volumes[volid], written=False) for volid in sent})


def render(config: ConfigStore, file: GuestFile, link: Link, copy: Copy) -> None:
    """Change a config to that of ``copy``. Raises SiteError, CfsError, StorageError."""
    site, description = records.site_of(config.host.cfs, link), copy.description
    storage = copy.volumes[min(copy.volumes)].partition(":")[0]
    storages, stem = Storages(config.host), f"vm-{config.vmid}-cloudinit"
    cloud_init = storages.volume_id(storage, config.vmid, stem, "raw")
    with raising(SiteError, ValueError):
        bridges = parse_map(site.target_bridge) if site and not copy.is_own else {}
        if link.is_home:  # it has bridges of its own here
            bridges.pop(DEFAULT, None)
        apply_disks(file, description, copy.volumes, link.volumes().values())
        apply_options(file, description, link.described.get("options", {}), bridges, cloud_init)
    file.current.values["lock"] = STANDBY_LOCK


def _read(config: ConfigStore, link: Link) -> tuple[Copy | None, Copy | None]:
    """A former guest with this VMID may have left the file."""

    def parse(values: Any) -> tuple[Copy | None, Copy | None]:
        current, coming = (each and Copy.from_json(each) for each in values["copies"])
        return (current, coming) if values["link"] == link.id else (None, None)

    return _record(config).read(parse, if_corrupt=(None, None)) or (None, None)


def _record(config: ConfigStore) -> Record:
    return Record(durable_directory(config.host.settings, config.vmid) / FILE, SiteError, version=1)
