"""Activates one storage, in a process that the status daemon starts: ``activate ROOT NODE STORAGE``."""

from __future__ import annotations

import sys
from pathlib import Path

from quorate.base.settings import Settings
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages


def main(root: str, node: str, name: str) -> int:
    try:
        Storages(Host(settings=Settings(Path(root)), node=node)).activate(name)
    except StorageError as err:
        print(err, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
