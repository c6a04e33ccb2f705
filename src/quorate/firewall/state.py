"""The firewall's files on this node: what is loaded, and what it remembers across reboots."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from quorate.base.durable import write_file
from quorate.base.settings import Settings

VERSION: Final = 1


class State:
    def __init__(self, settings: Settings) -> None:
        run, lib = settings.at("/run/pve-firewall"), settings.at("/var/lib/pve-firewall")
        self.lock = settings.at("/run/lock/pvefw.lck")
        self.pidfile = settings.at("/run/pve-firewall.pid")
        self.log = settings.at("/var/log/pve-firewall.log")
        self.loaded = run / "loaded.json"
        self.script = run / "script.nft"
        self.error = run / "error"
        """Why the daemon's last attempt to load rules failed."""
        self.stopped = run / "stopped"
        """Exists after ``pve-firewall stop``."""
        self.sysctls = run / "sysctls.json"
        self.safe_guest_files = run / "guests"
        self.safe_files = lib
        """The last versions of ``cluster.fw`` and ``host.fw`` that had no dangerous faults."""
        self.boot_script = lib / "last.nft"
        self.rollback = lib / "rollback.json"
        self.names = lib / "names.json"

    def is_daemon_running(self) -> bool:
        with suppress(OSError, ValueError):
            return b"firewall" in Path(f"/proc/{int(read_text(self.pidfile))}/cmdline").read_bytes()
        return False


def read_text(path: Path) -> str:
    try:
        return path.read_bytes().decode(errors="replace")
    except FileNotFoundError:
        return ""


def store_text(path: Path, text: str, *, durable: bool = False) -> None:
    """Write a private file if it differs, or remove it if the text is empty. Raises OSError."""
    if not text:
        path.unlink(missing_ok=True)
    elif read_text(path) != text:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_file(path, text.encode(), mode=0o600, durable=durable)


def read_json(path: Path) -> dict[str, Any]:
    """Return the content, which is empty if the file is missing, damaged or of another version."""
    with suppress(ValueError):
        content = json.loads(read_text(path))
        if isinstance(content, dict) and content.pop("version", None) == VERSION:
            return content
    return {}


def store_json(path: Path, content: Mapping[str, object], *, durable: bool = False) -> None:
    store_text(path, json.dumps({"version": VERSION, **content}) if content else "", durable=durable)
