"""The releases of Debian that quorate runs on, and which of them this machine has."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from lab.errors import LabError

OS_RELEASE = Path("/etc/os-release")
NODE_RELEASE = "QUORATE_LAB_RELEASE"
"""Environment variable with the default release of lab nodes; pytest's ``--release`` sets it."""


@dataclass(frozen=True, slots=True)
class Release:
    """``number``: Debian's version; ``python``: of its interpreter."""

    number: int
    python: str


RELEASES = {"bookworm": Release(12, "3.11"), "trixie": Release(13, "3.13")}
"""By the name that archives use. In ``dev`` as well."""


def node_suite(wanted: str | None = None) -> str:
    """Return the release for lab nodes: ``wanted``, the environment's, or this machine's. Raises LabError."""
    suite = wanted or os.environ.get(NODE_RELEASE) or own_suite()
    if suite not in RELEASES:
        raise LabError(f"Nodes cannot run the release {suite!r}. Choose {' or '.join(RELEASES)}.")
    return suite


def suite_of(root: Path) -> str:
    """Return the release of a Debian root."""
    return (root / "usr/lib/os-release").read_text().partition("VERSION_CODENAME=")[2].split()[0]


def own_suite() -> str:
    """This machine's. Raises LabError where it is none of them."""
    text = OS_RELEASE.read_text() if OS_RELEASE.exists() else ""
    fields = {
        name: value.strip('"') for name, _, value in (line.partition("=") for line in text.splitlines())
    }
    suite = fields.get("VERSION_CODENAME", "")
    if fields.get("ID") != "debian" or suite not in RELEASES:
        known = " or ".join(f"Debian {release.number} ({name})" for name, release in RELEASES.items())
        raise LabError(f"This needs {known}; here is {fields.get('PRETTY_NAME', 'something else')}.")
    return suite
