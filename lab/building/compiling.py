"""`./dev compile`: the busiest modules of pmxcfs as machine code (decision 51).

``ensure_compiled`` has this run as a program by the .venv's Python, which has the compiler's first half.
"""

from __future__ import annotations

import ast
import contextlib
import hashlib
import os
import shutil
import sys
import tempfile
import time
from pathlib import Path

from lab.packages import ensure_packages
from lab.progress import run_step
from lab.roots.base import CACHE

ROOT = Path(__file__).resolve().parents[2]
COMPILED = ROOT / "src/quorate/_compiled"
CACHED = CACHE / "compiled"
"""Earlier results of all clones. Each lists the digests of its sources."""
PACKAGES = ("gcc", "libc6-dev", "python3-dev")
GROUP = "quorate_core"
LIBRARY = f"{GROUP}__mypyc"
"""Holds all of them; the modules themselves only lead there."""

BUSY = (
    *("quorate.corosync." + name for name in ("_service", "cpg")),
    *("quorate.fuse." + name for name in ("operations", "replies", "request_counter", "requests", "session")),
    *("quorate.pmxcfs.base." + name for name in ("loop", "spare", "wire")),
    *("quorate.pmxcfs.daemon." + name for name in ("corosync_connections", "group", "runtime")),
    "quorate.pmxcfs.dcdb.dcdb",
    *("quorate.pmxcfs.dfsm." + name for name in ("deadlines", "handlers", "machine", "member", "requests")),
    *(
        "quorate.pmxcfs.mount." + name
        for name in (
            *("answers", "attributes", "cluster_submitter", "files", "handles", "inodes", "invalidation"),
            *("kernel", "mount", "names", "namespace", "notices", "single_writers", "submitter", "virtual"),
            *("write_back", "write_buffer"),
        )
    ),
    *("quorate.pmxcfs.store." + name for name in ("journal", "persistence")),
    *(
        "quorate.pmxcfs.tree." + name
        for name in (
            "counters",
            "entry",
            "feed",
            "lock_timers",
            "paths",
            "rows",
            "send_checks",
            "tree",
            "vmlist",
        )
    ),
)
"""What a created file passes through. Memory that a C library reads is held by others: a compiled function
lets go of it too early."""
IN_C = ("quorate.corosync.cpg_calls", "quorate.fuse.device")
"""Written in C beside the module in Python."""

OPTIONS = ("--config-file=", "--ignore-missing-imports", "--python-version=3.11")


def ensure_compiled() -> Path:
    """The directory with the modules of this clone's content, compiled if they are not. Raises LabError."""
    ensure_packages(PACKAGES)
    argv = [str(ROOT / ".venv/bin/python"), "-m", "lab.building.compiling"]
    run_step("Compiling modules of pmxcfs", argv, log=ROOT / "artifacts/setup/compile.log", cwd=ROOT)
    return COMPILED


def compile_into(directory: Path) -> None:
    """Fill ``directory``, which is replaced as a whole, unless it has what it shall have."""
    sys.path.insert(0, str(ROOT / "src"))
    from quorate.base import compiled

    wanted = {*BUSY, *IN_C, LIBRARY}
    if not compiled.why_not(directory) and compiled.modules(directory) == wanted:
        return
    for cached in CACHED.glob(f"{_recipe()}-*.done"):
        if not compiled.why_not(cached):
            _replace(directory, cached)
            return
    from mypyc.build import mypycify
    from setuptools import Distribution, Extension

    with tempfile.TemporaryDirectory(prefix="quorate-compile-") as name:
        work = Path(name)
        sources = work / "src"
        shutil.copytree(ROOT / "src", sources, ignore=shutil.ignore_patterns("__pycache__", "_compiled*"))
        digests = {module: compiled.digest_of(sources, module) for module in (*BUSY, *IN_C)}
        os.chdir(sources)
        files = [module.replace(".", "/") + ".py" for module in BUSY]
        extensions = mypycify(
            [*OPTIONS, *files],
            opt_level="2",
            debug_level="0",
            group_name=GROUP,
            multi_file=True,
            target_dir=str(work / "c"),
        )
        extensions += [Extension(module, [module.replace(".", "/") + ".c"]) for module in IN_C]
        built = Distribution({"name": "quorate", "ext_modules": extensions})
        command = built.get_command_obj("build_ext")
        command.build_lib, command.build_temp = str(work / "lib"), str(work / "objects")
        built.run_command("build_ext")
        os.chdir(ROOT)
        made = work / "made"
        made.mkdir()
        for module in (*BUSY, *IN_C, LIBRARY):
            library = work / "lib" / (module.replace(".", "/") + compiled.SUFFIX)
            shutil.copy(library, made / (module + compiled.SUFFIX))
        digests[LIBRARY] = compiled.LIBRARY
        imported = {module: compiled.digest_of(sources, module) for module in _imported(sources)}
        for file, found in ((compiled.SOURCES, digests), (compiled.IMPORTED, imported)):
            (made / file).write_text("".join(f"{module} {digest}\n" for module, digest in found.items()))
        _replace(directory, made)
        with contextlib.suppress(PermissionError):  # only root has the cache
            _replace(CACHED / f"{_recipe()}-{time.time_ns()}.done", made)


def _recipe() -> str:
    """Hash what decides the result besides the sources: this file, and the compiler's version."""
    return hashlib.sha256(
        Path(__file__).read_bytes() + (ROOT / "requirements.lock").read_bytes()
    ).hexdigest()[:12]


def _imported(packages: Path) -> list[str]:
    """What the busy modules import, and what that does: the compiler copies its constants."""
    found, left = set(BUSY), [*BUSY]
    while left:
        source = packages / (left.pop().replace(".", "/") + ".py")
        for node in ast.walk(ast.parse(source.read_text())):
            if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("quorate."):
                names = {node.module, *(f"{node.module}.{alias.name}" for alias in node.names)}
                new = {name for name in names if (packages / (name.replace(".", "/") + ".py")).is_file()}
                left += new - found
                found |= new
    return sorted(found - set(BUSY))


def _replace(directory: Path, made: Path) -> None:
    """Daemons may start at any moment: they find the old ones, the new ones or, for a moment, none."""
    whole = directory.with_name(f"{directory.name}-{os.getpid()}")
    old = directory.with_name(f"{directory.name}-{os.getpid()}-old")
    shutil.copytree(made, whole)
    with contextlib.suppress(FileNotFoundError):
        directory.rename(old)
    whole.rename(directory)
    shutil.rmtree(old, ignore_errors=True)


if __name__ == "__main__":
    compile_into(COMPILED)
