"""Downloads and installs this node's updates unattended. Raises ClusterError, CommandError, OSError."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.node.apt.changes import Changes
from quorate.node.apt.dpkg import is_interrupted, unfinished_packages
from quorate.node.apt.job import AptJob
from quorate.node.apt.packages import replaced_packages, required_space
from quorate.node.apt.parsers import PLAIN_OUTPUT, parse_errors, parse_kept_files
from quorate.node.host import Host

QUERY_SECONDS: Final = 300.0
LOCK_SECONDS: Final = 30
"""For another program, such as unattended-upgrades, to release dpkg's lock."""
MIB: Final = 1 << 20
RESERVE: Final = 128 * MIB
"""Must remain free: on a full disk, the cluster's database becomes read-only."""
KERNEL_SPACE: Final = 100 * MIB
"""In /boot, for an image and its initrd."""
_KEEP_FILES: Final = ("--force-confdef", "--force-confold")
_INSTALL_ALL: Final = tuple(
    f"-oAPT::Get::{name}=0" for name in ("Download-Only", "Simulate", "Print-URIs", "Fix-Missing")
)
"""With one of these in the node's apt.conf, APT can succeed without installing. Later options win."""
_REFRESH: Final = ("apt-get", "update", "--error-on=any", "-q")
_CHECK_REMOVALS: Final = (
    'NF == 5 && $5 == "**REMOVE**" && !index(allowed, "," $1 ",")'
    ' { print "E: APT would now also remove " $1 ", which was not accepted"; failed = 1 } END { exit failed }'
)
"""An awk program for version 2 of ``DPkg::Pre-Install-Pkgs``; see apt.conf(5)."""


class Installer:
    """``files``: package files to install too, unless their version already is."""

    def __init__(self, host: Host, files: Sequence[Path] = ()) -> None:
        self._host, self._files = host, files

    def refresh(self, silence_limit: float) -> None:
        if failure := self._run_job(_REFRESH, silence_limit):
            raise ClusterError(f"unable to refresh the package lists: {failure}")

    def changes(self) -> Changes:
        """Return what an installation would do, according to the last refresh."""
        try:
            changes = Changes.parse(self._host.run(self._apt("--simulate"), timeout=QUERY_SECONDS).stdout)
        except CommandError as err:
            reason = "; ".join(parse_errors(err.stderr)) or err.reason
            raise ClusterError(f"APT cannot plan the update: {reason}") from err
        files = {self._name_and_version(file)[0]: file for file in self._files}
        replaced = replaced_packages(self._host.run, changes.upgrades, files)
        changes = replace(changes, removals=sorted({*changes.removals, *replaced}))
        # APT does not read the journal of an interrupted dpkg
        unlisted = {*unfinished_packages(self._host)} - {*changes.names, *changes.removals}
        return replace(changes, unconfigured=sorted({*changes.unconfigured, *unlisted}))

    def blockers(self, changes: Changes) -> list[str]:
        """Return why the changes must not be installed now."""
        local = {self._name_and_version(file)[0] for file in self._files}
        needed = required_space(
            self._host.run, [each for each in changes.upgrades if each.package not in local]
        )
        needed += sum(8 * file.stat().st_size for file in self._pending_files())  # roughly, when unpacked
        limits = dict.fromkeys(("/", "/usr", "/var", "/var/cache/apt/archives"), needed + RESERVE)
        if any(name.startswith("linux-image-") for name in changes.names):
            limits["/boot"] = KERNEL_SPACE
        shortages: dict[int, str] = {}
        for path, limit in limits.items():
            place = self._host.settings.at(path)
            if place.is_dir() and (free := shutil.disk_usage(place).free) < limit:
                text = f"{path} has {free // MIB} MiB free, and the update needs {limit // MIB} MiB"
                shortages.setdefault(place.stat().st_dev, text)
        return [*changes.refusals(), *shortages.values()]

    def download(self, silence_limit: float) -> None:
        """A mirror drops versions that have been replaced, so a failure is retried with new lists."""
        # APT refuses its lock after an interruption. The repair runs scripts, so it must follow the drain.
        argv = self._apt("--download-only", *["-oDebug::NoLocking=1"] * is_interrupted(self._host.settings))
        if self._run_job(argv, silence_limit) is not None:
            self.refresh(silence_limit)
            if failure := self._run_job(argv, silence_limit):
                raise ClusterError(f"unable to download the packages: {failure}")

    def start(self, job: AptJob, allow_remove: Collection[str] = ()) -> None:
        """Begin the installation. It first completes one that a crash has interrupted.

        The lists can be refreshed after any check, so APT itself fails rather than remove other packages.
        """
        hook = shlex.join(["awk", "-v", f"allowed=,{','.join(allow_remove)},", _CHECK_REMOVALS])
        apt = self._apt(f"-oDPkg::Pre-Install-Pkgs::={hook}", "-oDPkg::Tools::Options::awk::Version=2")
        job.start([["dpkg", *_KEEP_FILES, "--configure", "--pending"], apt])

    def verify(self, job: AptJob) -> list[str]:
        """Check the result of a job that has ended; return the changed configuration files that it kept."""
        if failure := job.failure():
            raise ClusterError(f"the installation failed: {failure}")
        if audit := self._host.run(["dpkg", "--audit"], timeout=QUERY_SECONDS, check=False).stdout.strip():
            raise ClusterError(f"the installation is incomplete: {' '.join(audit.split())}")
        if pending := [self._name_and_version(file)[0] for file in self._pending_files()]:
            raise ClusterError(f"APT has not installed the file of {', '.join(pending)}")
        return parse_kept_files(job.log())

    def _run_job(self, argv: Sequence[str], silence_limit: float) -> str | None:
        job = AptJob(self._host, "query")
        job.start([argv])
        job.follow(silence_limit)
        return job.failure()

    def _apt(self, *options: str) -> list[str]:
        settings = [f"DPkg::Lock::Timeout={LOCK_SECONDS}", "DPkg::Use-Pty=0"]
        settings += [f"DPkg::Options::={option}" for option in _KEEP_FILES]
        if self._files:  # as in the installation guide: quorate's recommendations include desktop libraries
            settings.append("APT::Install-Recommends=0")
        words = ["apt-get", *PLAIN_OUTPUT, *_INSTALL_ALL, "--yes", "--fix-broken", *options]
        return [*words, *(f"-o{each}" for each in settings), "dist-upgrade", *map(str, self._pending_files())]

    def _pending_files(self) -> list[Path]:
        def is_installed(name: str, version: str) -> bool:
            argv = ["dpkg-query", "--show", "--showformat=${Version} ${db:Status-Status}", "--", name]
            return self._host.run(argv, check=False).stdout == f"{version} installed"

        return [file for file in self._files if not is_installed(*self._name_and_version(file))]

    def _name_and_version(self, file: Path) -> tuple[str, str]:
        argv = ["dpkg-deb", "--show", "--showformat=${Package} ${Version}", str(file)]
        name, _, version = self._host.run(argv).stdout.partition(" ")
        return name, version
