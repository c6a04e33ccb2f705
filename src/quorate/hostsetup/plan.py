"""Which files a host gets from an installation by pip, and where. Pure.

The Debian package puts the same files below /usr; here they go where an administrator's own ones belong.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.settings import PACKAGE_DIR
from quorate.forkserver.launcher import PROGRAMS, launcher_script

PLACES: Final = {
    "usr/lib/systemd/system": "etc/systemd/system",
    "usr/lib/sysctl.d": "etc/sysctl.d",
    "usr/lib/pam.d": "etc/pam.d",
    "usr/share/pve-manager/helpers": "usr/local/share/pve-manager/helpers",
}
COMMANDS: Final = "usr/local/bin"
CLONE_PYTHON: Final = "/opt/quorate/.venv/bin/python"
"""What the helpers run in a clone's laboratory."""


@dataclass(frozen=True, slots=True)
class HostFile:
    """A file, or a link to ``target``. ``path``: without the first slash."""

    path: str
    content: bytes = b""
    target: str = ""
    mode: int = 0o644


def planned_files(brought: Mapping[str, bytes], programs: str, commands: Iterable[str]) -> list[HostFile]:
    """``brought``: the files as the package has them; ``programs``: the directory with the commands."""
    names = sorted(commands)
    files = [
        HostFile(
            _place(path),
            _adapted(content.decode(), programs, names).encode(),
            mode=0o755 if content.startswith(b"#!") else 0o644,
        )
        for path, content in sorted(brought.items())
    ]
    return files + [_command(name, programs) for name in names]


def _command(name: str, programs: str) -> HostFile:
    if name not in PROGRAMS:
        return HostFile(f"{COMMANDS}/{name}", target=f"{programs}/{name}")
    script = launcher_script(name, f"{programs}/python", str(PACKAGE_DIR))
    return HostFile(f"{COMMANDS}/{name}", script.encode(), mode=0o755)


def hides_package(path: str) -> bool:
    """Whether a host's programs would use this file instead of the Debian package's."""
    return path.startswith(tuple(f"{place}/" for place in (*PLACES.values(), COMMANDS)))


def enabled_units(files: Iterable[HostFile]) -> list[str]:
    """Those that are started at boot."""
    return [
        file.path.rpartition("/")[2]
        for file in files
        if file.path.startswith("etc/systemd/system/") and b"\n[Install]\n" in file.content
    ]


def startable_units(files: Iterable[HostFile]) -> list[str]:
    """Those of them that are started now as well."""
    return enabled_units(file for file in files if b"\nRefuseManualStart=" not in file.content)


def _place(path: str) -> str:
    directory, _, name = path.rpartition("/")
    for old, new in PLACES.items():
        if directory == old or directory.startswith(f"{old}/"):
            return f"{new}{directory.removeprefix(old)}/{name}"
    return path


def _adapted(text: str, programs: str, commands: list[str]) -> str:
    text = re.sub(rf"/usr/bin/({'|'.join(map(re.escape, commands))})(?![\w-])", rf"{programs}/\1", text)
    for old, new in PLACES.items():
        text = text.replace(f"/{old}/", f"/{new}/")
    return text.replace(CLONE_PYTHON, f"{programs}/python")
