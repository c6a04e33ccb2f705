"""Builds the commands that run a program in a transient systemd unit."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.base.settings import Settings


def is_systemd_running(settings: Settings) -> bool:
    return settings.at("/run/systemd/system").is_dir()


def in_unit(argv: Sequence[str], *options: str) -> list[str]:
    """Return the ``systemd-run`` command for ``argv``. The unit disappears afterwards, even if it fails."""
    return ["systemd-run", "--quiet", "--collect", *options, "--", *argv]


def in_vm_scope(argv: Sequence[str], description: str, *options: str) -> list[str]:
    """Like `in_unit`, for a process of a VM.

    At the node's shutdown, systemd must leave it alone until the guests have been shut down in their order.
    """
    scope = ("--scope", "--slice=qemu", "--property=DefaultDependencies=no", f"--description={description}")
    return in_unit(argv, *scope, *options)


def unconfined(
    settings: Settings,
    argv: Sequence[str],
    *,
    description: str,
    timeout: float,
    unit: str | None = None,
    properties: Sequence[str] = (),
) -> list[str]:
    """Return a command that runs ``argv`` in a transient unit and waits; without systemd, ``argv`` itself.

    This leaves a daemon's sandbox, which its child processes would inherit.
    The output goes to the journal. The command fails while another with the same ``unit`` name is running.
    """
    if not is_systemd_running(settings):
        return list(argv)
    options = [f"--unit={unit}"] if unit else []
    options.append(f"--description={description}")
    options += [f"--property={text}" for text in (f"TimeoutStartSec={timeout:g}", *properties)]
    return in_unit(argv, "--service-type=oneshot", *options)
