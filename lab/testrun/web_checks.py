"""Check the web interface against the present API: types, lint and unit tests.

The static checks take minutes and depend only on files, so they are not repeated on content that has passed.
"""

from __future__ import annotations

import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from lab.building.web import WEB, digest
from lab.roots.base import CACHE

PASSED = CACHE / "web-checks"
BUILT = ("node_modules", "dist")
"""All else below web/ counts as input, including the generated API types and the tools' pinned versions."""


def main() -> int:
    if not _npm("api"):
        return 1
    return int(not all([check_once("types"), check_once("lint"), _npm("test")]))


def check_once(script: str) -> bool:
    """Run a script of package.json, unless it has passed on the same files."""
    stamp = _stamp(script)
    if stamp.exists():
        print(f"UNCHANGED since it passed: npm run {script}", flush=True)
        return True
    if not _npm(script):
        return False
    if stamp == _stamp(script):
        with suppress(PermissionError):  # only root has the cache
            PASSED.mkdir(parents=True, exist_ok=True)
            stamp.touch()
    return True


def _stamp(script: str) -> Path:
    return (
        PASSED / f"{script}-{digest(*sorted(path.name for path in WEB.iterdir() if path.name not in BUILT))}"
    )


def _npm(script: str) -> bool:
    print(f"== npm run {script}", flush=True)
    return subprocess.run(["npm", "--silent", "run", script], cwd=WEB, check=False).returncode == 0


if __name__ == "__main__":
    sys.exit(main())
