"""The project as a node sees it: an overlay layer made from debian/, and read-only binds of the clone."""

from __future__ import annotations

import re
import runpy
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from lab.errors import LabError

ROOT = Path(__file__).resolve().parents[2]
INSTALLED = "opt/quorate"
DAEMONS = (
    *("pve-cluster", "pvedaemon", "pveproxy", "pvestatd", "qmeventd"),
    *("pvescheduler", "pve-firewall", "pve-health"),
)
GUESTS = "pve-guests"
HA_DAEMONS = ("pve-ha-crm", "pve-ha-lrm")
COMMAND = """#!/bin/sh
exec {python} -m {module} "$@"
"""
"""What lies in /usr/bin for each command."""
SBIN = ("ha-manager", "pct", "pve-firewall", "pvesm", "pveum", "qm", "qmrestore")
"""Proxmox VE has these in /usr/sbin, and scripts, cron jobs and sudo rules name them by that path."""


def binds(root: Path = ROOT, venv: Path | None = None) -> dict[str, str]:
    """What of the clone is seen in every node, read-only: {machine's path: node's path}. The web interface
    only where it was built. ``venv`` replaces the clone's .venv."""
    seen = ["src", ".venv", *(["web/dist"] if (root / "web/dist").is_dir() else [])]
    sources = {name: root / name for name in seen} | ({".venv": venv} if venv else {})
    return {str(source): f"/{INSTALLED}/{name}" for name, source in sources.items()}


def make_layer(target: Path, root: Path = ROOT) -> None:
    """Fill ``target`` with what the package would install. Raises LabError if the clone is not set up."""
    if not (root / ".venv/bin/python").exists():
        raise LabError(f"{root}/.venv is missing: run ./dev setup first.")
    install_files(target, root)
    install_commands(target, f"/{INSTALLED}/.venv/bin/python", root)
    for unit in enabled_units(root / "debian"):
        wanted_by = re.findall(r"^WantedBy=(.*)$", (root / "debian" / unit).read_text(), re.MULTILINE)
        for goal in " ".join(wanted_by).split():
            _enable(target, unit, goal)
    _enable(target, "corosync.service", "multi-user.target")  # its drop-in waits for a configuration file
    _prepare_containers(target)
    for mountpoint in binds(root).values():
        (target / mountpoint.lstrip("/")).mkdir(parents=True)


def enabled_units(directory: Path) -> list[str]:
    """The units that are started at boot, in the order in which they can be started."""
    units = {
        file.name: file.read_text() for kind in ("service", "timer") for file in directory.glob(f"*.{kind}")
    }
    first = ["pve-cluster.service", "pvedaemon.service"]
    found = [name for name, text in units.items() if "\n[Install]\n" in text]
    return sorted(found, key=lambda name: (first.index(name) if name in first else len(first), name))


def _enable(target: Path, unit: str, goal: str) -> None:
    wants = target / f"etc/systemd/system/{goal}.wants"
    wants.mkdir(parents=True, exist_ok=True)
    (wants / unit).symlink_to(f"/lib/systemd/system/{unit}")


def _prepare_containers(target: Path) -> None:
    """Delegate IDs as 'quorate-setup prepare' does, and let lxcfs start in a node made of namespaces."""
    for name in ("subuid", "subgid"):
        (target / "etc" / name).write_text("root:100000:65536\n")
    drop_in = target / "etc/systemd/system/lxcfs.service.d/lab.conf"
    drop_in.parent.mkdir()
    drop_in.write_text("[Unit]\nConditionVirtualization=\n")


def install_commands(target: Path, python: str, root: Path = ROOT, site: str = f"/{INSTALLED}/src") -> None:
    """Write a script for each command. ``python``: the interpreter and its options; ``site``: its modules."""
    source = root / "src/quorate/forkserver/launcher.py"  # older releases have none
    launcher = runpy.run_path(str(source)) if source.exists() else {}
    for directory in ("usr/bin", "usr/sbin"):
        (target / directory).mkdir(parents=True, exist_ok=True)
    for name, module in read_commands(root).items():
        script = target / "usr/bin" / name
        if name in launcher.get("PROGRAMS", ()):
            script.write_text(launcher["launcher_script"](name, python.split()[0], f"{site}/quorate"))
        else:
            script.write_text(COMMAND.format(python=python, module=module))
        script.chmod(0o755)
        if name in SBIN:
            (target / "usr/sbin" / name).symlink_to(f"../bin/{name}")


def install_files(target: Path, root: Path = ROOT) -> None:
    """Lay out the files of debian/install as on a host."""
    for source, directory in read_install(root / "debian/install"):
        place = target / directory
        place.mkdir(parents=True, exist_ok=True)
        copy = place / source.name
        shutil.copyfile(root / source, copy)
        copy.chmod(0o755 if source.parent.name == "bin" else 0o644)


def read_install(file: Path) -> list[tuple[Path, str]]:
    """debhelper's install file: ``SOURCE DIRECTORY`` per line, without patterns."""
    entries = []
    for line in file.read_text().splitlines():
        words = line.partition("#")[0].split()
        if not words:
            continue
        if len(words) != 2:
            raise LabError(f"{file}: expected 'SOURCE DIRECTORY', got {line!r}")
        entries.append((Path(words[0]), words[1]))
    return entries


def read_depends(root: Path = ROOT) -> list[str]:
    """The Debian packages that debian/control says are needed, without versions."""
    return [entry.split()[0] for entry in read_relations("Depends", root)]


def read_relations(field: str, root: Path = ROOT) -> list[str]:
    """Return the entries of a field of the package quorate, such as "Recommends", except for variables."""
    fields = (root / "debian/control").read_text().partition(f"\n{field}:")[2]
    text = re.split(r"\n(?=\S)", fields)[0]
    return [" ".join(words) for entry in text.split(",") if (words := entry.split()) and words[0][0] != "$"]


def read_commands(root: Path = ROOT) -> dict[str, str]:
    """The programs that pyproject.toml declares: {name: module that runs as a program}."""
    declared = tomllib.loads((root / "pyproject.toml").read_text())["project"]["scripts"]
    return {name: str(target).partition(":")[0] for name, target in declared.items()}


def compile_sources(root: Path = ROOT) -> None:
    """Byte-compile once here: the nodes cannot, their view is read-only. A file that does not compile is
    left to the program that imports it, which says so."""
    subprocess.run(
        [sys.executable, "-m", "compileall", "-q", str(root / "src")], capture_output=True, check=False
    )
