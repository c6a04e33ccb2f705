"""A Python environment with the pinned libraries, for a Python that need not be this machine's."""

from __future__ import annotations

import platform
import re
import tempfile
import tomllib
from collections.abc import Sequence
from pathlib import Path

from lab.progress import run_step
from lab.setup import LOGS, PIP_ADVICE, ROOT, VENV

PIP = (str(VENV / "bin/python"), "-m", "pip", "--disable-pip-version-check", "--no-input")
PIP_INSTALL = (*PIP, "install", "--no-deps", "--no-compile", "--target")
GLIBC = range(17, 37)
"""Minor versions 2.N that Debian 12 can run programs of."""


def install_libraries(site: Path, python: str, extra: Sequence[str] = ()) -> None:
    """Install the project's dependencies and ``extra`` for Python ``python`` ("3.11"). Raises LabError."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    wanted = [re.split(r"[^\w.-]", requirement)[0] for requirement in project["dependencies"]]
    argv = [*PIP_INSTALL, str(site), "--only-binary=:all:", "--python-version", python]
    argv += ["--implementation", "cp"]
    argv += [f"--abi={abi}" for abi in (f"cp{python.replace('.', '')}", "abi3", "none")]
    systems = [f"manylinux_2_{minor}" for minor in reversed(GLIBC)] + ["manylinux2014"]
    argv += [f"--platform={system}_{platform.machine()}" for system in systems]
    with tempfile.NamedTemporaryFile("w", prefix="quorate-requirements-") as lock:
        lock.write(needed_lines((ROOT / "requirements.lock").read_text(), [*wanted, *extra]))
        lock.flush()
        argv += ["--require-hashes", "-r", lock.name]
        run_step("Installing the libraries", argv, log=LOGS / "libraries.log", advice=PIP_ADVICE)


def write_environment(home: Path, python: str, interpreter: str) -> None:
    """What `python3 -m venv` makes, without a copy of anything."""
    (home / "bin").mkdir()
    (home / "bin/python3").symlink_to(interpreter)
    (home / "pyvenv.cfg").write_text(
        f"home = /usr/bin\ninclude-system-site-packages = false\nversion = {python}\n"
    )


def needed_lines(lock: str, wanted: Sequence[str]) -> str:
    """Those entries of a lock file of pip-compile that these packages and what they need stand in."""
    entries = re.findall(r"^[\w.-]+==.*?(?=^[\w.-]+==|\Z)", lock, re.MULTILINE | re.DOTALL)
    by_name = {entry.partition("==")[0]: entry for entry in entries}
    asked_by = {
        name: set(re.findall(r"^ +# +(?:via )?([\w.-]+)", entry, re.MULTILINE))
        for name, entry in by_name.items()
    }
    chosen = {_normal(name) for name in wanted}
    while more := {name for name in by_name if name not in chosen and asked_by[name] & chosen}:
        chosen |= more
    return "".join(by_name[name] for name in sorted(chosen))


def _normal(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()
