"""Commands that rewrite files of the clone: the reference pages, and formatting."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence

from lab.setup import ROOT, VENV


def write_reference() -> int:
    """Generate docs/reference from the declarations; return the exit status."""
    return _run("python", "-m", "quorate.cli.reference", str(ROOT / "docs/reference"))


def format_files(files: Sequence[str]) -> int:
    """Sort the imports of these files and format them; return the exit status."""
    return _run("ruff", "check", "-q", "--fix", "--select=I", *files) or _run("ruff", "format", "-q", *files)


def _run(program: str, *arguments: str) -> int:
    return subprocess.run([VENV / "bin" / program, *arguments], cwd=ROOT, check=False).returncode
