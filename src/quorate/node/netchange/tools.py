"""Applies a new ``/etc/network/interfaces`` with ifupdown2 or with Debian's ifupdown."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from quorate.base.process.units import in_unit, is_systemd_running
from quorate.config.lines import decode
from quorate.node.files import HostFileError, replace_file
from quorate.node.host import Host
from quorate.node.net.network import FILE, reloader
from quorate.node.netchange.affected import affected, automatic, in_order, parts
from quorate.node.netchange.managers import GUIDE, require_unmanaged

TOOL_SECONDS: Final = 120.0
"""Bonds wait for carriers, and dhclient for up to a minute."""

_PLUGINS: Final = {
    "bridge_ports": ("bridge", "bridge-utils"),
    "slaves": ("ifenslave", "ifenslave"),
    "vlan-raw-device": ("vlan", "vlan"),
}
"""By field: the script in ``if-pre-up.d`` without which ifupdown ignores it, and its package."""


def check_tools(host: Host, before: bytes, after: bytes) -> None:
    """Raise HostFileError unless this node's programs can make this change."""
    old, new = decode(before), decode(after)
    changed = in_order(new, names := affected(old, new))
    require_unmanaged(host.settings, {*names, *(part for each in changed for part in parts(each))})
    if _ifreload(host) is not None:
        return
    if _program(host, "ifup") is None:
        raise HostFileError(
            f"no program on this node applies '{FILE}'. Nothing was changed."
            f" Install one ('apt-get install ifupdown bridge-utils'), or see {GUIDE}"
        )
    for interface in changed:
        for field, (script, package) in _PLUGINS.items():
            if field in interface and not host.settings.at(f"/etc/network/if-pre-up.d/{script}").exists():
                raise _needs(str(interface["iface"]), package)
        if "bridge_vids" in interface:
            raise _needs(str(interface["iface"]), "ifupdown2")


def switch(host: Host, before: bytes, after: bytes, *, is_rollback: bool = False) -> None:
    """Install ``after`` and apply it. ``before`` is in force, perhaps only in part.

    Raises CommandError or HostFileError.
    """
    if (ifreload := _ifreload(host)) is not None:
        replace_file(host.settings.at(FILE), after)
        _run(host, [str(ifreload), "-a"])
        return
    old, new = decode(before), decode(after)
    names = affected(old, new)
    running = _running(host)
    down = [str(each["iface"]) for each in reversed(in_order(old, names))]
    # ifupdown can only take down what the file in place describes
    if down and host.settings.at(FILE).read_bytes() == before:
        _run(host, [str(_program(host, "ifdown")), "--force", "--ignore-errors", *down], check=False)
    replace_file(host.settings.at(FILE), after)
    wanted = automatic(new) | running
    if up := [str(each["iface"]) for each in in_order(new, names) if each["iface"] in wanted]:
        _run(host, [str(_program(host, "ifup")), *(["--ignore-errors"] if is_rollback else []), *up])


def _run(host: Host, argv: Sequence[str], *, check: bool = True) -> None:
    host.out.line(" ".join([Path(argv[0]).name, *argv[1:]]))
    # In a scope of its own, a DHCP client outlives the service or the session that started it.
    scope = in_unit((), "--scope") if is_systemd_running(host.settings) else []
    host.run([*scope, *argv], timeout=TOOL_SECONDS, check=check, echo=True)


def _running(host: Host) -> set[str]:
    try:
        lines = host.settings.at("/run/network/ifstate").read_text().split()
    except FileNotFoundError:
        return set()
    return {line.partition("=")[0] for line in lines}


def _ifreload(host: Host) -> Path | None:
    try:
        return reloader(host.settings)
    except HostFileError:
        return None


def _program(host: Host, name: str) -> Path | None:
    paths = (host.settings.at(f"{directory}/{name}") for directory in ("/usr/sbin", "/sbin"))
    return next((path for path in paths if path.exists()), None)


def _needs(interface: str, package: str) -> HostFileError:
    return HostFileError(
        f"'{interface}' needs the package {package}, which is not on this node. Nothing was changed."
        f" Run 'apt-get install {package}' and try again"
    )
