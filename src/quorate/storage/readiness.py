"""Checks whether a guest's storages serve I/O, so that an unattended start can wait for them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from quorate.node.host import Host
from quorate.storage.driver import Driver
from quorate.storage.names import StorageError, VolumeName, parse_volume_id
from quorate.storage.stall import StalledError
from quorate.storage.storages import Storages
from quorate.storage.tools import MissingToolError


class Outage(NamedTuple):
    storage: str
    reason: str
    is_partial: bool = False
    """The storage responds, but a volume does not. That is the same on every node."""


def find_outages(host: Host, volids: Iterable[str]) -> list[Outage]:
    """Return the outages that may be temporary. Waiting cannot fix a missing volume, package or storage."""
    storages, wanted = Storages(host), dict[str, tuple[Driver, list[VolumeName]]]()
    for volid in volids:
        try:
            name, volume = parse_volume_id(volid)
            driver = storages.driver(name)
            wanted.setdefault(name, (driver, []))[1].append(driver.parse_name(volume))
        except StorageError:
            continue
    return [outage for driver, volumes in wanted.values() if (outage := _probe(driver, volumes))]


def _probe(driver: Driver, volumes: list[VolumeName]) -> Outage | None:
    try:
        driver.check_serving()
    except MissingToolError:
        return None
    except StorageError as err:
        return Outage(driver.name, str(err))
    for volume in volumes:
        try:
            driver.check_reachable(volume)
        except StalledError as err:
            return Outage(driver.name, str(err), is_partial=True)
        except StorageError:
            continue  # the start reports it
    return None
