"""Records which keys and sub-keys of a config the builders read, to name those without effect. Pure.

Reading a value marks it as used; ``in`` and iterating over keys do not.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

_DRIVE: Final = r"(ide|sata|scsi|virtio)\d+"
_USED_ELSEWHERE: Final = re.compile(
    r"description|lock|meta|migrate_downtime|migrate_speed|name|onboot|protection|startup|tags|template"
    r"|cpulimit|cpuunits|shares|ostype|bootdisk|scsihw|hotplug|layout|unused\d+"
    r"|affinity|hookscript|keephugepages"
    r"|parent|snaptime|snapstate|vmstate|vmstatestorage|runningmachine|runningcpu|running-nets-host-mtu"
    r"|cicustom|cipassword|citype|ciupgrade|ciuser|ipconfig\d+|nameserver|searchdomain|sshkeys"
    rf"|({_DRIVE}|efidisk0|tpmstate0)\.(file|size|format|backup|replicate|shared)"
    r"|efidisk0\.(efitype|pre-enrolled-keys|ms-cert)|tpmstate0\.version"
    r"|net\d+\.(firewall|tag|trunks|link_down|rate)"
    r"|agent\.(fstrim_cloned_disks|freeze-fs|freeze-fs-on-backup|guest-fsfreeze)"
)
"""Keys, and ``KEY.SUBKEY``, whose effect is not on QEMU's command line."""
_ON_BY_DEFAULT: Final = ("allow-ksm", "reboot", "tdf")
_DEVICE: Final = re.compile(
    rf"{_DRIVE}|(net|hostpci|usb|virtiofs|serial|parallel|audio|rng|tpmstate)\d+|watchdog|ivshmem"
)


class Tracked(Mapping[str, str]):
    """A read-only mapping that remembers which values were read."""

    def __init__(self, values: Mapping[str, str]) -> None:
        self.untracked: Final = values
        self._read: set[str] = set()

    def __getitem__(self, key: str) -> str:
        value = self.untracked[key]
        self._read.add(key)
        return value

    def __contains__(self, key: object) -> bool:
        return key in self.untracked

    def __iter__(self) -> Iterator[str]:
        return iter(self.untracked)

    def __len__(self) -> int:
        return len(self.untracked)

    def unread(self) -> list[str]:
        return sorted(self.untracked.keys() - self._read)


class Usage:
    """What the builders have read of one config, and what they read but could not apply."""

    def __init__(self, conf: Mapping[str, str]) -> None:
        self.conf: Final = Tracked(conf)
        self._options: dict[str, Tracked] = {}
        self._ignored: dict[str, str] = {}

    def track(self, key: str, options: Mapping[str, str]) -> Mapping[str, str]:
        """Return the sub-keys of ``key``; those that are never read count as unused."""
        return self._options.setdefault(key, Tracked(options))

    def ignore(self, key: str, subkey: str | None, reason: str) -> None:
        """Record that a setting has no effect, and why."""
        self._ignored[_name(key, subkey)] = reason

    def missing_devices(self) -> list[str]:
        """Return the keys of devices that no builder has added."""
        return [key for key in self.conf.unread() if is_device(key)]

    def unused(self) -> list[str]:
        """Name each key and sub-key without effect. One that is switched off asks for nothing."""
        names = [
            key
            for key in self.conf.unread()
            if not _USED_ELSEWHERE.fullmatch(key)
            and (self.conf.untracked[key] != "0" or key in _ON_BY_DEFAULT)
        ]
        for key, options in sorted(self._options.items()):
            names += [
                _name(key, subkey)
                for subkey in options.unread()
                if not _USED_ELSEWHERE.fullmatch(f"{key}.{subkey}") and options.untracked[subkey] != "0"
            ]
        explained = [f"{name} ({reason})" for name, reason in self._ignored.items()]
        return [name for name in names if name not in self._ignored] + explained


def is_device(key: str) -> bool:
    """Return whether the key gives the VM a device, without which it must not start."""
    return _DEVICE.fullmatch(key) is not None


def setting_of(entry: str) -> str:
    """Return an entry of `Usage.unused` without its reason."""
    return entry.partition(" (")[0]


def _name(key: str, subkey: str | None) -> str:
    return key if subkey is None else f"{subkey} of {key}"
