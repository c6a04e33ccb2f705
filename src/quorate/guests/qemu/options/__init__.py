"""The options of a VM's config: declarations by topic, privileges, and stored text (guests 1.5, 7.3). Pure.

A declaration checks one value's syntax. `qemu.config.validation` checks what it means for the VM.
"""

from __future__ import annotations

from typing import Final

from quorate.guests.qemu.options.catalog import OPTIONS as OPTIONS
from quorate.guests.qemu.options.privileges import PRIVILEGES as PRIVILEGES, privilege_for as privilege_for
from quorate.guests.qemu.options.system import FIRMWARES as FIRMWARES, MACHINE as MACHINE
from quorate.guests.qemu.options.text import config_values as config_values, to_text as to_text

FAST: Final = frozenset(
    {
        *("description", "hookscript", "lock", "migrate_downtime", "migrate_speed", "name", "onboot"),
        *("protection", "shares", "startup", "tags", "template", "vmstatestorage"),
    }
)
"""Options without effect on a running QEMU: they apply at once."""
