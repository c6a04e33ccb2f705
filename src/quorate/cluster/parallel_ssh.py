"""Run a command on several nodes in parallel over SSH, which also works with the original's nodes."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.cluster.remote import Remote
from quorate.node.host import Host

SECONDS: Final = 15.0
AT_ONCE: Final = 16


class Said(NamedTuple):
    """A node's command output. ``failure``: the error, empty on success."""

    output: str
    failure: str = ""


def ask_nodes(host: Host, nodes: Iterable[str], command: str) -> dict[str, Said]:
    """Return the command's output by node. A failure on one node does not affect the others."""

    def ask(node: str) -> Said:
        try:
            argv = shlex.split(command)
            if node != host.node:
                argv = Remote(host, node).argv(command)
            return Said(host.run(argv, timeout=SECONDS).stdout)
        except CommandError as e:
            return Said("", e.stderr.strip() or e.reason)
        except ClusterError as e:
            return Said("", str(e))

    asked = list(nodes)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        return dict(zip(asked, pool.map(ask, asked), strict=True))
