"""Runs a program outside a daemon's systemd sandbox, which its child processes would inherit."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.base.settings import Settings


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

    The output goes to the journal. The command fails while another with the same ``unit`` name is running.
    """
    if not settings.at("/run/systemd/system").is_dir():
        return list(argv)
    options = [f"--unit={unit}"] if unit else []
    options.append(f"--description={description}")
    options += [f"--property={text}" for text in (f"TimeoutStartSec={timeout:g}", *properties)]
    return ["systemd-run", "--quiet", "--collect", "--service-type=oneshot", *options, "--", *argv]
