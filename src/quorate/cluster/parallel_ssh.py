"""One command on several nodes at the same time, over SSH as members do: originals answer as well."""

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
    """``failure``: why there is no output; empty if there is."""

    output: str
    failure: str = ""


def ask_nodes(host: Host, nodes: Iterable[str], command: str) -> dict[str, Said]:
    """What the command prints, by node. One that fails keeps nobody from being asked."""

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
