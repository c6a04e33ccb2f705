"""An APT repository on the machine, from which a lab's nodes get small packages as updates."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from lab.node import Node
from lab.storage.shared import share

MOUNTPOINT = "/mnt/updates"
PACKAGE = "lab-update"
ASKS_FOR_REBOOT = f"touch /run/reboot-required; echo {PACKAGE} >> /run/reboot-required.pkgs"
_ONLY_SOURCE = 'Dir::Etc::sourcelist "/etc/apt/sources.list.d/lab-updates.list"; Dir::Etc::sourceparts "-";\n'


class UpdateRepository:
    """Installs version 1 of `PACKAGE` on the nodes. ``exclusive``: APT ignores its other sources."""

    def __init__(self, directory: Path, nodes: Sequence[Node], *, exclusive: bool = True) -> None:
        self.directory, self.version = directory, 0
        directory.mkdir(parents=True)
        share(directory, nodes, MOUNTPOINT, lasting=True)
        self.release()
        for node in nodes:
            source = f"deb [trusted=yes] copy:{MOUNTPOINT} ./\n"
            node.write_file("/etc/apt/sources.list.d/lab-updates.list", source)
            if exclusive:
                node.write_file("/etc/apt/apt.conf.d/99lab-updates", _ONLY_SOURCE)
            node.run(["dpkg", "-i", f"{MOUNTPOINT}/{PACKAGE}_1.deb"], timeout=300)

    def release(self, postinst: str = "", **fields: str) -> str:
        """Publish the next version of `PACKAGE`, and return it. Each changes its configuration file."""
        self.version += 1
        files = {
            f"etc/{PACKAGE}.conf": f"version {self.version}\n",
            "DEBIAN/conffiles": f"/etc/{PACKAGE}.conf\n",
            "DEBIAN/postinst": f"#!/bin/sh\nset -e\n{postinst}\n",
        }
        self.publish(PACKAGE, str(self.version), files, **fields)
        return str(self.version)

    def publish(self, name: str, version: str, files: Mapping[str, str] | None = None, **fields: str) -> None:
        """Replace a package by one with these files and further control fields."""
        control = {"Package": name, "Version": version, "Architecture": "all", "Maintainer": "lab", **fields}
        text = "".join(f"{key}: {value}\n" for key, value in {**control, "Description": "a test"}.items())
        tree = self.directory / "tree"
        for path, content in {**(files or {}), "DEBIAN/control": text}.items():
            (tree / path).parent.mkdir(parents=True, exist_ok=True)
            (tree / path).write_text(content)
            (tree / path).chmod(0o755 if content.startswith("#!") else 0o644)
        self.withdraw(name)
        argv = ["dpkg-deb", "-Zgzip", "--build", str(tree), str(self.directory / f"{name}_{version}.deb")]
        subprocess.run(argv, check=True, capture_output=True)
        shutil.rmtree(tree)
        self.index()

    def withdraw(self, name: str) -> None:
        for file in self.directory.glob(f"{name}_*.deb"):
            file.unlink()
        self.index()

    def index(self) -> None:
        """List the package files that the directory has now."""
        listing = subprocess.run(
            ["dpkg-scanpackages", "."], cwd=self.directory, check=True, capture_output=True
        )
        (self.directory / "Packages").write_bytes(listing.stdout)
