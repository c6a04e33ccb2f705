"""A small, cached Debian mirror for nodes, which have no network. It holds what `pveam build` installs.

Start the lab with ``seen=seen_mirror(suite)``, then call `use_mirror` for a node.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from pathlib import Path

from lab.node import Node
from lab.progress import run_step
from lab.roots.archive import Archive, building
from lab.roots.base import CACHE
from lab.roots.releases import node_suite
from quorate.storage.content.template_build import PACKAGES

NODE_PATH = "/srv/debian-mirror"
BUILD_MIB = 400
BASE = ("?essential", "?priority(required)")
"""What mmdebstrap's variant ``minbase`` selects."""

INDEX = """
set -eu
for file in pool/*%*; do mv "$file" "$(echo "$file" | tr % _)"; done  # APT encodes an epoch's colon
arch=$(dpkg --print-architecture)
index=main/binary-$arch/Packages
mkdir -p "dists/$0/${index%/*}"
dpkg-scanpackages pool > "dists/$0/$index"
cd "dists/$0"
cat > Release <<END
Origin: Debian
Suite: $0
Codename: $0
Date: $(date -Ru -d 2020-01-01)
Architectures: $arch
Components: main
SHA256:
 $(sha256sum < "$index" | cut -d ' ' -f 1) $(stat -c %s "$index") $index
END
chmod -R a+rX ../..
"""

USE = """
. /etc/os-release
rm -f /etc/apt/sources.list.d/*
echo "deb [trusted=yes] $0 $VERSION_CODENAME main" > /etc/apt/sources.list
"""


def ensure_mirror(suite: str | None = None, extra: Sequence[str] = ()) -> Path:
    """Return the unsigned mirror of ``suite``, building it first if it is not cached. Raises LabError.

    ``extra``: further packages to offer, with their dependencies.
    """
    suite = suite or node_suite()
    packages = [*BASE, *PACKAGES, *extra]
    digest = hashlib.sha256(f"{packages} {INDEX}".encode()).hexdigest()[:12]
    target = CACHE / f"mirror-{suite}-{digest}"
    with building(target, f"a mirror of {suite}", BUILD_MIB) as directory:
        if directory is not None:
            archive = Archive(suite)
            archive.update()
            archive.download_for(directory, packages, directory / "pool")  # nothing is installed there
            run_step(
                "Indexing the mirror", ["sh", "-c", INDEX, suite], log=Path(f"{target}.log"), cwd=directory
            )
    return target


def seen_mirror(suite: str | None = None, extra: Sequence[str] = ()) -> dict[str, str]:
    """Return the ``seen`` option of a lab whose nodes have that mirror in `NODE_PATH`."""
    return {str(ensure_mirror(suite, extra)): NODE_PATH}


def use_mirror(node: Node, uri: str = f"file:{NODE_PATH}") -> None:
    """Make the mirror the node's only APT source. On a plain host, install packages before this."""
    node.run(["sh", "-ec", USE, uri])
