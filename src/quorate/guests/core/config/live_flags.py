"""Sub-keys that only the node's own tasks read, which need not wait for the guest's next start. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

VOLUME_FLAGS: Final = ("backup", "replicate", "shared")
AGENT_FLAGS: Final = ("fstrim_cloned_disks", "freeze-fs", "freeze-fs-on-backup", "guest-fsfreeze")


def with_flags(
    current: Mapping[str, str], wanted: Mapping[str, str], flags: Collection[str]
) -> dict[str, str]:
    """Return the sub-keys ``current`` with the ``flags`` set or unset as in ``wanted``."""
    kept = {name: value for name, value in current.items() if name not in flags}
    return kept | {name: value for name, value in wanted.items() if name in flags}
