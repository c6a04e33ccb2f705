"""The setup inside a container: host name, network, DNS, logins.

These entry points collect the inputs on the node, and run the pure `steps` in a confined child. ``values``:
the options of a config section. They raise GuestError.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config import options
from quorate.guests.lxc.config.idmap import IdMap
from quorate.guests.lxc.jail.confined import printable, run_confined
from quorate.guests.lxc.setup.detect import Detected, UnknownDistributionError, architecture, detect
from quorate.guests.lxc.setup.files import SetupError, Tree
from quorate.guests.lxc.setup.inputs import Addressing, Identity, Inputs, Nic
from quorate.guests.lxc.setup.root_files import RootFiles
from quorate.guests.lxc.setup.steps import Occasion, apply, apply_names
from quorate.node.host import Host
from quorate.schema.formats import split_list

UNMANAGED: Final = "unmanaged"
MAX_WARNINGS: Final = 20

_RESOLVER_FILES: Final = ("/etc/resolv.conf", "/run/systemd/resolve/resolv.conf")
"""The second has the real servers if the first names the local stub of systemd-resolved."""
_NO_INIT: Final = (
    "the container cannot start, since it has no /sbin/init: set 'entrypoint', or use a template that holds a"
    " root file system or an uncompressed OCI archive"
)


@dataclass(frozen=True, slots=True)
class Outcome:
    """``detected``: None for an unmanaged container. ``arch``: None if unknown."""

    detected: Detected | None
    arch: str | None


def prepare_start(
    host: Host, vmid: int, values: Mapping[str, str], root: Path, id_map: IdMap
) -> Detected | None:
    """Apply the config before a start. Returns None for an unmanaged container."""
    return run_setup(host, vmid, values, root, id_map, Occasion.START).detected


def rewrite_network(host: Host, vmid: int, values: Mapping[str, str], pid: int, id_map: IdMap) -> None:
    """Rewrite the network files of the running container whose init is ``pid``."""
    run_setup(host, vmid, values, pid, id_map, Occasion.HOTPLUG)


def after_clone(
    host: Host, vmid: int, values: Mapping[str, str], root: Path, id_map: IdMap, identity: Identity
) -> None:
    """Give a clone its own SSH host keys and machine ID."""
    run_setup(host, vmid, values, root, id_map, Occasion.CLONE, identity=identity)


def run_setup(
    host: Host,
    vmid: int,
    values: Mapping[str, str],
    root: Path | int,
    id_map: IdMap,
    occasion: Occasion,
    *,
    identity: Identity | None = None,
    allow_unknown: bool = False,
) -> Outcome:
    """``allow_unknown``: treat a distribution without rules as unmanaged instead of failing."""
    configured = values.get("ostype")
    needs_names = occasion in (Occasion.CREATE, Occasion.START) and _relies_on_node(values)
    if configured == UNMANAGED and not needs_names and occasion not in (Occasion.CREATE, Occasion.RESTORE):
        return Outcome(None, None)
    inputs = collect_inputs(host, vmid, values)

    def work() -> object:
        tree, detected = Tree(RootFiles()), None
        try:
            if configured != UNMANAGED and (detected := detect(tree)) is not None:
                apply(tree, detected, inputs, occasion, identity or Identity())
        except SetupError as err:
            if not (allow_unknown and isinstance(err, UnknownDistributionError)):
                raise GuestError(str(err)) from err
        if detected is None and needs_names:
            apply_names(tree, inputs)
        if occasion is Occasion.CREATE and "entrypoint" not in values and not tree.exists("/sbin/init"):
            tree.warnings.append(_NO_INIT)
        found = detected and [detected.ostype, detected.version, detected.systemd]
        return [found, architecture(tree) if occasion is not Occasion.START else None, tree.warnings]

    found, arch, warnings = run_confined(root, id_map, work)
    for warning in warnings[:MAX_WARNINGS]:
        host.out.warning(printable(warning))
    detected = Detected(found[0], tuple(found[1]), found[2]) if found else None
    ostype = detected.ostype if detected else UNMANAGED
    if configured not in (None, ostype):
        host.out.warning(f"'ostype' is '{configured}', but the container's files are set up as '{ostype}'")
    return Outcome(detected, arch)


def collect_inputs(host: Host, vmid: int, values: Mapping[str, str]) -> Inputs:
    """Combine the container's options with the node's DNS servers and time zone."""
    try:
        nics = {nic.key: (nic, _nic(vmid, nic)) for nic in options.nics(values)}
        ttys = int(values.get("tty", options.DEFAULT_TTYS))
    except ValueError as err:
        raise GuestError(f"invalid configuration of CT {vmid}: {err}") from err
    first = nics["net0"][1].families if "net0" in nics else []
    servers, search = _node_resolver(host)
    timezone = values.get("timezone")
    if timezone == "host":
        from quorate.node.clock import time_zone

        timezone = time_zone(host.settings)
    return Inputs(
        hostname=options.hostname(vmid, values),
        address=next((str(family.address.ip) for family in first if family.address), "127.0.1.1"),
        nics=tuple(parsed for nic, parsed in nics.values() if not nic.host_managed),
        nameservers=tuple(split_list(values.get("nameserver", "")) or servers),
        search=tuple(split_list(values.get("searchdomain", "")) or search),
        timezone=timezone,
        ttys=ttys,
        privileged=not options.is_unprivileged(values),
    )


def _relies_on_node(values: Mapping[str, str]) -> bool:
    """Return whether nothing in the container sets up name resolution."""
    return options.is_application(values) or any(nic.host_managed for nic in options.nics(values))


def _nic(vmid: int, nic: options.Nic) -> Nic:
    digits = hashlib.sha256(f"{vmid} {nic.name} {nic.hwaddr}".encode()).hexdigest()
    uuid = f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-8{digits[17:20]}-{digits[20:32]}"
    return Nic(nic.name, uuid, Addressing.parse(4, nic.ip, nic.gw), Addressing.parse(6, nic.ip6, nic.gw6))


def _node_resolver(host: Host) -> tuple[list[str], list[str]]:
    """Return the node's name servers, without those that a container cannot reach, and search domains."""
    servers: list[str] = []
    search: list[str] = []
    for path in _RESOLVER_FILES:
        with suppress(OSError):
            lines = host.settings.at(path).read_text(encoding="utf-8", errors="replace").splitlines()
            for keyword, *words in filter(None, (line.partition("#")[0].split() for line in lines)):
                if keyword == "nameserver":
                    servers += [ip for ip in words[:1] if not ip.startswith("127.") and ip != "::1"]
                elif keyword in ("search", "domain"):
                    search = [domain for domain in words if domain != "."]
        if servers:
            break
    return servers, search
