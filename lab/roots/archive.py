"""Download Debian packages without installing them on the machine.

Uses package lists of its own, because ZFS is in `contrib`, which the machine's sources may leave out.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from lab.alone import alone, require_room
from lab.errors import LabError
from lab.packages import ADVICE
from lab.progress import run_step
from lab.roots import mirrors
from lab.roots.base import CACHE
from lab.roots.releases import own_suite


class Archive:
    """The archive of one Debian release. Every method raises LabError if apt fails."""

    def __init__(self, suite: str | None = None) -> None:
        self._suite = suite or own_suite()
        self._dir = CACHE / f"apt-{self._suite}"

    def update(self) -> None:
        """Fetch the current package lists; the archive drops superseded versions."""
        sources = mirrors.debian_sources(own_suite(), self._suite)
        if not sources:
            raise LabError(f"apt has no source for Debian {own_suite()} on this machine. {ADVICE}")
        with alone(self._dir / "lock", "reads the package lists"):
            for name in ("lists/partial", "sources"):
                (self._dir / name).mkdir(parents=True, exist_ok=True)
            text = sources.replace("Components: main", "Components: main contrib")
            (self._dir / "sources/debian.sources").write_text(text)
            self._apt_get("Reading the package lists", ["update", "--error-on=any"])

    def dependency(self, package: str, pattern: str) -> str:
        """Return the name of the direct dependency of ``package`` that matches the regular expression."""
        argv = ["apt-cache", *self._options(), "depends", "--important", package]
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        for word in done.stdout.split()[1:]:
            if re.fullmatch(pattern, word):
                return word
        raise LabError(f"{package} depends on no package like {pattern}: {done.stderr.strip()} {ADVICE}")

    def download(self, packages: Sequence[str], target: Path) -> None:
        """Download these packages, without their dependencies, into the directory ``target``."""
        self._apt_get(f"Downloading {packages[0]}", ["download", *packages], cwd=target)

    def unpack(self, packages: Sequence[str], target: Path) -> None:
        """Extract these packages, without their dependencies, into ``target``."""
        with tempfile.TemporaryDirectory(dir=CACHE, prefix="download-") as scratch:
            self.download(packages, Path(scratch))
            script = 'for file in *.deb; do dpkg-deb -x "$file" "$0" || exit; done'
            argv = ["sh", "-c", script, str(target)]
            run_step(f"Unpacking {packages[0]}", argv, log=Path(f"{target}.log"), cwd=Path(scratch))

    def download_for(self, root: Path, packages: Sequence[str], target: Path) -> None:
        """Download into ``target`` what dpkg needs to install these packages in the Debian root ``root``."""
        (target / "partial").mkdir(parents=True)
        argv = [
            "-o",
            f"Dir::State::status={root}/var/lib/dpkg/status",
            "-o",
            f"Dir::Cache::archives={target}",
        ]
        argv += ["install", "--yes", "--download-only", "--no-install-recommends", *packages]
        self._apt_get("Downloading packages for the nodes", argv)

    def _options(self) -> list[str]:
        settings = {
            "Dir::Etc::sourcelist": "/dev/null",
            "Dir::Etc::sourceparts": self._dir / "sources",
            "Dir::State::lists": self._dir / "lists",
            "Dir::State::status": "/dev/null",
            "Dir::Cache": self._dir,
            "Dir::Cache::pkgcache": "pkgcache.bin",
            "Dir::Cache::srcpkgcache": "srcpkgcache.bin",
            "Acquire::Languages": "none",
            "APT::Sandbox::User": "root",
            "Debug::NoLocking": "true",  # dpkg's lock: nothing is installed on the machine
        }
        return [word for name, value in settings.items() for word in ("-o", f"{name}={value}")]

    def _apt_get(self, title: str, argv: Sequence[str], cwd: Path | None = None) -> None:
        command = ["apt-get", *self._options(), *argv]
        run_step(title, command, log=self._dir / "apt.log", env={"LC_ALL": "C.UTF-8"}, cwd=cwd, advice=ADVICE)


@contextmanager
def building(target: Path, what: str, mib: int) -> Iterator[Path | None]:
    """Yield an empty directory that becomes ``target`` if the block succeeds; None if ``target`` exists.

    Concurrent builders of one target wait for each other. ``mib`` is the disk space that the build needs.
    """
    with alone(Path(f"{target}.lock"), f"builds {what}"):
        if target.is_dir():
            yield None
            return
        require_room(CACHE, mib, f"Building {what}")
        partial = Path(f"{target}.partial")
        if partial.exists():
            shutil.rmtree(partial)
        partial.mkdir()
        yield partial
        partial.rename(target)
