"""The record that follows the CD image on a cloud-init volume: what the image was generated from. Pure.

It shows which changes have not reached the drive, and how the guest's instance ID is computed. Unlike a note
in the config, it stays true after a rollback, a manual edit, or a write by another version.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.guests.qemu.cloudinit.cloud_init import KEYS, Surroundings, instance_id
from quorate.guests.qemu.config.drives import nics
from quorate.guests.qemu.hardware.machine_type import created_by_release

_MAGIC: Final = b"quorate cloud-init record 1 "
_SECTOR: Final = 2048
_SECTOR_COUNT: Final = slice(16 * _SECTOR + 80, 16 * _SECTOR + 84)
"""The field of ISO 9660's primary volume descriptor that gives the length of the image."""


@dataclass(frozen=True, slots=True)
class Record:
    """``inputs``: as from `inputs_of`. ``legacy_id``: as in `Surroundings`."""

    inputs: Mapping[str, str]
    legacy_id: bool


@dataclass(frozen=True, slots=True)
class Difference:
    """An option on the drive and in the config. None: it is not set there."""

    key: str
    written: str | None
    configured: str | None


def inputs_of(conf: Mapping[str, str]) -> dict[str, str]:
    """Return the options that the data depend on. A NIC is reduced to its MAC, the password to a digest."""
    inputs = {key: conf[key] for key in ("name", *KEYS) if key in conf}
    if "cipassword" in inputs:
        inputs["cipassword"] = _digest(inputs["cipassword"].encode("utf-8", "surrogateescape")).decode()
    macs = {f"net{number}": nic.mac for number, nic in nics(conf) if f"ipconfig{number}" in conf}
    return inputs | {key: f"macaddr={mac}" for key, mac in macs.items() if mac}


def with_record(image: bytes, record: Record) -> bytes:
    """Append a record to a CD image."""
    fields = json.dumps({"inputs": record.inputs, "legacy-id": record.legacy_id}, sort_keys=True).encode()
    return image + _MAGIC + _digest(image) + fields + b"\n"


def read_record(volume: bytes, conf: Mapping[str, str], around: Surroundings) -> Record:
    """Return the record in a volume's content, or infer one from the instance ID there. Raises ValueError.

    ``conf``: the current config. If the volume tells nothing, the version that created the VM decides.
    """
    end = int.from_bytes(volume[_SECTOR_COUNT], "little") * _SECTOR
    image, rest = volume[:end], volume[end:]
    # Other versions overwrite only the image, so a record may be left from an earlier one.
    if rest.startswith(header := _MAGIC + _digest(image)) and (record := _parse(rest[len(header) :])):
        return record
    standard, legacy = (
        instance_id(conf, replace(around, legacy_id=legacy_id)).encode() in image
        for legacy_id in (False, True)
    )
    inputs = inputs_of(conf) if standard or legacy else {}
    return Record(inputs, legacy_id=legacy if standard != legacy else created_by_release(conf))


def compare(record: Record, conf: Mapping[str, str]) -> Iterator[Difference]:
    """Yield every option that is on the drive or in the config, sorted by key. Raises ValueError."""
    inputs = inputs_of(conf)
    for key in sorted({*record.inputs, *inputs}):
        yield Difference(key, record.inputs.get(key), inputs.get(key))


def _parse(text: bytes) -> Record | None:
    try:
        fields = json.loads(text.partition(b"\n")[0])
    except (ValueError, RecursionError):
        return None
    match fields:
        case {"inputs": dict(inputs), "legacy-id": bool(legacy_id)}:
            return Record({key: str(value) for key, value in inputs.items()}, legacy_id)
    return None


def _digest(data: bytes) -> bytes:
    return hashlib.sha256(data).hexdigest().encode()
