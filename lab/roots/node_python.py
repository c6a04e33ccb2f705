"""The Python environment and byte code for lab nodes, whose release may differ from the machine's."""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path

from lab.building.libraries import install_libraries, write_environment
from lab.roots.archive import building
from lab.roots.base import CACHE, ensure_base
from lab.roots.layer import ROOT, compile_sources
from lab.roots.releases import RELEASES, own_suite

TEST_LIBRARIES = ("pytest", "proxmoxer", "requests")
"""Imported by scripts that tests run in nodes."""
BUILD_MIB = 150
COMPILE = 'mount --bind "$2" "$1/mnt" && exec chroot "$1" /usr/bin/python3 -m compileall -q /mnt'


def prepare_python(suite: str, clone: Path) -> Path:
    """Byte-compile the clone for nodes of this release, and return their .venv. Raises LabError."""
    if suite == own_suite():
        compile_sources(clone)
        return clone / ".venv"
    _compile(suite, clone / "src")
    recipe = (ROOT / "requirements.lock").read_bytes() + Path(__file__).read_bytes()
    target = CACHE / f"venv-{suite}-{hashlib.sha256(recipe).hexdigest()[:12]}"
    with building(target, f"the Python environment for {suite}", BUILD_MIB) as partial:
        if partial:
            python = RELEASES[suite].python
            site = partial / f"lib/python{python}/site-packages"
            install_libraries(site, python, TEST_LIBRARIES)
            (site / "quorate.pth").write_text("../../../../src\n")
            write_environment(partial, python, f"/usr/bin/python{python}")
            (partial / "bin/python").symlink_to("python3")
            _compile(suite, site)
    return target


def _compile(suite: str, directory: Path) -> None:
    """Use the release's own Python. A file that does not compile is reported when it is imported."""
    argv = ["unshare", "--mount", "sh", "-c", COMPILE, "sh", str(ensure_base(suite)), str(directory)]
    subprocess.run(argv, capture_output=True, check=False)
