"""Plain Debian hosts, and what an administrator does on them to install, upgrade and remove the package."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab import Lab, Node
from lab.setup import ROOT

SEEN = "/srv/packages"
"""Where the hosts see the built package."""
APT = "apt-get --yes --no-install-recommends -o Dpkg::Options::=--force-unsafe-io"
APT_SECONDS = 900.0  # a minute on a quiet machine
UNATTENDED = """
cat > /etc/apt/apt.conf.d/90test <<END
APT::Get::Assume-Yes "true";
DPkg::Options { "--force-unsafe-io"; };
END
echo 'export DEBIAN_FRONTEND=noninteractive' > /etc/profile.d/unattended.sh
"""
"""A script after which `apt` in a login shell asks nothing, so that documented commands run unchanged."""


def next_version(package: Path, directory: Path) -> Path:
    """The same package as a newer one, in that directory."""
    tree, made = directory / "tree", directory / "next.deb"
    subprocess.run(["dpkg-deb", "--raw-extract", package, tree], check=True)
    control = tree / "DEBIAN/control"
    control.write_text(re.sub(r"^(Version: .*)$", r"\1+next", control.read_text(), flags=re.MULTILINE))
    subprocess.run(["dpkg-deb", "--build", "-Zgzip", "-z1", tree, made], check=True, capture_output=True)
    shutil.rmtree(tree)
    return made


def apt(node: Node, words: str, *, env: dict[str, str] | None = None) -> str:
    """What `apt-get` said, without a terminal. Raises LabError."""
    settings = {"DEBIAN_FRONTEND": "noninteractive", **(env or {})}
    done = node.run(["sh", "-c", f"{APT} {words} 2>&1"], timeout=APT_SECONDS, env=settings)
    return done.stdout


def install(nodes: Sequence[Node], package: str) -> list[str]:
    """Install it (as the nodes see it) on all of them at once; what each was told."""
    with ThreadPoolExecutor(max_workers=len(nodes)) as pool:
        return list(pool.map(lambda node: apt(node, f"install {package}"), nodes))


def install_by_readme(nodes: Sequence[Node], directory: str = SEEN) -> list[str]:
    """Run the README's install command on all nodes at once, and return each one's output."""
    (command,) = re.findall(r"^ +(apt install .*\.deb)$", (ROOT / "README.md").read_text(), re.MULTILINE)

    def run(node: Node) -> str:
        node.run(["sh", "-ec", UNATTENDED])
        return node.run(["bash", "-lc", f"cd {directory} && {command} 2>&1"], timeout=APT_SECONDS).stdout

    with ThreadPoolExecutor(max_workers=len(nodes)) as pool:
        return list(pool.map(run, nodes))


def page(lab: Lab, node: Node) -> str:
    """The web interface as a browser gets it."""
    asked = ["curl", "--silent", "--insecure", "--fail", f"https://{node.address()}:8006/"]
    return lab.switch.run(asked).stdout
