"""SSH keys of nodes, cached across labs because generating an RSA key takes seconds."""

from __future__ import annotations

import subprocess
from pathlib import Path

from lab.alone import alone
from lab.roots.base import CACHE


def ssh_key(node: str, name: str, kind: str) -> Path:
    """Return the private key file of that name, generating it first if needed."""
    key = CACHE / "hostkeys" / node / name
    if key.exists():
        return key
    with alone(key.with_name(f"{name}.lock"), f"makes SSH keys of {node}"):
        if not key.exists():
            scratch = key.with_name(f"{name}.new")
            scratch.unlink(missing_ok=True)
            argv = ["ssh-keygen", "-q", "-t", kind, "-N", "", "-C", f"root@{node}", "-f", str(scratch)]
            subprocess.run(argv, check=True, stdin=subprocess.DEVNULL)
            scratch.with_name(f"{scratch.name}.pub").replace(key.with_name(f"{name}.pub"))
            scratch.replace(key)
    return key
