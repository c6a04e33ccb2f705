"""Converts a guest of either type to a template. Hold its lock. Raises GuestError and StorageError."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from quorate.config.guest import GuestFile, is_true
from quorate.guests.core.config.api_view import snapshots
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.sites.start_gate import refuse_linked
from quorate.guests.core.volumes.deletion import check_unshared
from quorate.node.host import Host
from quorate.storage.driver import Feature
from quorate.storage.names import parse_any_name, parse_volume_id
from quorate.storage.storages import Storages


def check_config(host: Host, vmid: int, label: str, file: GuestFile) -> None:
    refuse_linked(host, vmid, "unable to create template")
    if snapshots(file):
        raise GuestError(f"unable to create template, because {label} contains snapshots")
    if is_true(file.current.values.get("template")):
        raise GuestError("you can't convert a template to a template")


def to_convert(config: ConfigStore, volumes: Mapping[str, str]) -> dict[str, str]:
    """Return those that become base volumes, by key. They are renamed, so no other guest may have one."""
    found = {
        key: volid
        for key, volid in volumes.items()
        if not is_base(volid) and Feature.TEMPLATE in Storages(config.host).features(volid)
    }
    for volid in found.values():
        check_unshared(config.host, config.vmid, volid, "make a template of")
    return found


def convert(
    config: ConfigStore,
    file: GuestFile,
    volumes: Mapping[str, str],
    with_volume: Callable[[str, str], str],
    *,
    is_complete: bool = True,
) -> None:
    """Save the config after each volume, so that an interrupted conversion can be repeated.

    ``with_volume`` returns the value of a key with another volume ID. ``is_complete``: then set ``template``.
    """
    for key, volid in volumes.items():
        file.current.values[key] = with_volume(key, Storages(config.host).make_base(volid))
        config.write(file)
    if is_complete:
        file.current.values["template"] = "1"
        config.write(file)


def is_base(volid: str) -> bool:
    return parse_any_name(parse_volume_id(volid).name).is_base
