"""Checks the options of a new or changed VM, and adds what follows from them, before anything is stored.

Everything raises GuestError.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quorate.config import datacenter
from quorate.config.guest import GuestFile
from quorate.config.lines import decode
from quorate.guests.power import GuestError
from quorate.guests.qemu.boot_order import default_boot, updated_boot
from quorate.guests.qemu.changes import FORCED, coming, put_pending
from quorate.guests.qemu.options.text import styled_tags
from quorate.guests.qemu.validation import check_values, missing_boot_devices
from quorate.node.host import Host


def prepare_new(host: Host, values: Mapping[str, str]) -> dict[str, str]:
    """Return the options of a new VM, without empty ones and with a boot order."""
    conf = _styled(host, {key: value for key, value in values.items() if value})
    try:
        # Recipes name the boot disk first, and import it in a later command.
        check_values(conf, conf, {"boot": conf.get("boot", "")})
    except ValueError as err:
        raise GuestError(str(err)) from err
    for device in missing_boot_devices(conf):
        host.out.line(f"note: the boot order names '{device}', which the VM does not have yet")
    if "boot" not in conf and (boot := default_boot(conf)):
        conf["boot"] = boot
    return conf


def prepare_change(
    host: Host, file: GuestFile, values: Mapping[str, str], delete: Sequence[str], revert: Sequence[str]
) -> dict[str, str]:
    """Return ``values`` with the boot order that the change leads to. ``file`` is not modified."""
    prepared = _styled(host, values)
    before, trial = coming(file), GuestFile(file.to_text())
    try:
        put_pending(trial, prepared, delete, revert)
        after = coming(trial)
        check_values(prepared, after, before)
    except ValueError as err:
        raise GuestError(str(err)) from err
    named = {*prepared, *revert, *(key.removeprefix(FORCED) for key in delete)}
    if "boot" not in named and (boot := updated_boot(file.current.values, before, after, revert)):
        prepared["boot"] = boot
    return prepared


def _styled(host: Host, values: Mapping[str, str]) -> dict[str, str]:
    """Return the values with the tags in the datacenter's style."""
    if "tags" not in values:
        return dict(values)
    try:
        style = datacenter.parse(decode(host.cfs.read(datacenter.FILE)))[0].get("tag-style")
    except FileNotFoundError:
        style = None
    return {**values, "tags": styled_tags(values["tags"], style if isinstance(style, dict) else {})}
