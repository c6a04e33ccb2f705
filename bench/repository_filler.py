"""Runs in a node: creates a repository with 30 backups of each guest. Arguments: PATH GUESTS MERGED.

MERGED of a guest's backups share one record. Starting restic for each snapshot would take an hour, so this
writes their files itself, as restic's design document describes them.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from quorate.storage.backends.restic.catalog import Backup
from quorate.storage.backends.restic.records import record_arguments, selection_tags

DAYS = 30


def fill(root: Path, guests: int, merged: int) -> None:
    _restic(root, "init")
    key, trees = json.loads(_restic(root, "cat", "masterkey")), _save_trees(root, guests * DAYS)
    for vmid in range(1000, 1000 + guests):
        backups = [_backup(vmid, day, trees.pop()) for day in range(1, DAYS + 1)]
        for each in backups:
            _write_snapshot(root, key, each, [*selection_tags(each), each.to_tag()])
        for batch in (backups[:merged], *([each] for each in backups[merged:])):
            arguments = record_arguments(batch, map(Backup.to_tag, batch), "bench")
            tags = [each.removeprefix("--tag=") for each in arguments if each.startswith("--tag=")]
            _write_snapshot(root, key, batch[-1], tags)


def _backup(vmid: int, day: int, tree: str) -> Backup:
    return Backup(
        name=f"vzdump-qemu-{vmid}-2025_01_{day:02}-00_00_00.{tree[:8]}.restic",
        tree=tree,
        time=int(datetime(2025, 1, day, tzinfo=UTC).timestamp()),
        size=1 << 30,
        cluster="c" * 32,
        guest=f"{vmid:032}",
        revision=1,
    )


def _restic(root: Path, *arguments: str, directory: str = "/") -> bytes:
    argv = ["env", "RESTIC_PASSWORD=bench", "restic", "--quiet", "--no-cache", "-r", str(root), *arguments]
    return subprocess.check_output(argv, cwd=directory, timeout=600)


def _save_trees(root: Path, count: int) -> list[str]:
    with tempfile.TemporaryDirectory() as directory:
        for name in map(str, range(count)):
            Path(directory, name, name).mkdir(parents=True)
        _restic(root, "backup", ".", directory=directory)
    [snapshot] = json.loads(_restic(root, "snapshots", "--json"))
    return [node["subtree"] for node in json.loads(_restic(root, "cat", "blob", snapshot["tree"]))["nodes"]]


def _write_snapshot(root: Path, key: Mapping[str, Any], backup: Backup, tags: Sequence[str]) -> None:
    time, nonce = datetime.fromtimestamp(backup.time, UTC).isoformat(), os.urandom(16)
    values = {"time": time, "tree": backup.tree, "paths": ["/disks"], "hostname": backup.label, "tags": tags}

    def encrypt(secret: str, data: bytes) -> bytes:
        return Cipher(algorithms.AES(base64.b64decode(secret)), modes.CTR(nonce)).encryptor().update(data)

    text = encrypt(key["encrypt"], json.dumps(values).encode())
    mac_key = base64.b64decode(key["mac"]["r"]) + encrypt(key["mac"]["k"], bytes(16))
    content = nonce + text + Poly1305.generate_tag(mac_key, text)
    (root / "snapshots" / hashlib.sha256(content).hexdigest()).write_bytes(content)


if __name__ == "__main__":
    fill(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]))
