"""Which steps of the setup run at create, restore, clone, start and hotplug. Pure."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from functools import partial

from quorate.guests.lxc.config.options import tty_directory
from quorate.guests.lxc.setup import gettys, identity, names, network
from quorate.guests.lxc.setup.detect import Detected
from quorate.guests.lxc.setup.distributions import DISTRIBUTIONS, Distribution
from quorate.guests.lxc.setup.files import SetupError, Tree
from quorate.guests.lxc.setup.inputs import Identity, Inputs


class Occasion(Enum):
    CREATE = auto()
    RESTORE = auto()
    CLONE = auto()
    START = auto()
    HOTPLUG = auto()


def apply(tree: Tree, detected: Detected, inputs: Inputs, occasion: Occasion, own: Identity) -> None:
    """Run the occasion's steps. Raises SetupError, except at a start or restore, which only warn.

    A container with a full or read-only root must still start, and a backup is restored as it is.
    """
    directory = tty_directory({"ostype": detected.ostype, "unprivileged": "0" if inputs.privileged else "1"})
    distribution = DISTRIBUTIONS[detected.ostype](
        tree, inputs, detected.version, directory and f"{directory}/"
    )
    for step in _steps(distribution, occasion, own):
        try:
            step()
        except SetupError as err:
            if occasion not in (Occasion.START, Occasion.RESTORE):
                raise
            tree.warnings.append(str(err))


def apply_names(tree: Tree, inputs: Inputs) -> None:
    """Write the host name and DNS files for an application of an unknown distribution. Failures only warn."""
    for step in (names.set_short_hostname, names.set_hosts, names.set_dns):
        try:
            step(tree, inputs)
        except SetupError as err:
            tree.warnings.append(str(err))


def _check_network_tool(tree: Tree, inputs: Inputs) -> None:
    if (nics := network.addressed_nics(inputs)) and network.installed_tool(tree) is None:
        tree.warnings.append(
            f"no address for {', '.join(nic.name for nic in nics)}: the container has no known network tool,"
            " such as ifupdown or systemd-networkd; install one, or set host-managed=1 on the NIC"
        )


def _steps(distribution: Distribution, occasion: Occasion, own: Identity) -> list[Callable[[], None]]:
    tree, inputs = distribution.tree, distribution.inputs
    configure: list[Callable[[], None]] = [
        distribution.set_preset,
        distribution.set_gettys,
        distribution.set_network,
        distribution.set_hostname,
        partial(names.set_hosts, tree, inputs),
        partial(names.set_dns, tree, inputs),
        distribution.set_timezone,
    ]
    match occasion:
        case Occasion.CREATE:
            return [
                distribution.fix_template,
                distribution.renew_secrets,
                partial(gettys.mask_kernel_mounts, tree),
                partial(identity.clear_machine_id, tree, clone=False),
                partial(identity.set_root_password, tree, own),
                partial(identity.authorize_keys, tree, own),
                partial(identity.replace_host_keys, tree, own),
                partial(identity.spread_cron_jobs, tree, own),
                *configure,
            ]
        case Occasion.RESTORE:
            return [distribution.fix_template]
        case Occasion.CLONE:
            return [
                distribution.renew_secrets,
                partial(identity.clear_machine_id, tree, clone=True),
                partial(identity.replace_host_keys, tree, own),
            ]
        case Occasion.START:
            return [
                *configure,
                partial(_check_network_tool, tree, inputs),
                partial(tree.write, "/fastboot", ""),
            ]
        case Occasion.HOTPLUG:
            return [distribution.set_network]
