"""A fake node for tests of QDevice set-up."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

import pytest

from quorate.base.process.commands import CommandError, Result
from tests.unit.cluster.joinstand import Commands, JumpingClock, Node

CONF = b"""totem { version: 2 cluster_name: lab config_version: 4 }
nodelist { node { name: n1 nodeid: 1 ring0_addr: 10.0.0.1 } node { name: n2 nodeid: 2 ring0_addr: 10.0.0.2 } }
quorum { provider: corosync_votequorum }
"""
CMAP = "corosync-cmapctl -g quorum.device.model"
START = "systemctl start corosync-qdevice"


class Reloading(Commands):
    """Corosync on each node knows the device ``after`` so many seconds; the daemon needs that."""

    def __init__(self, time: JumpingClock, after: float) -> None:
        super().__init__()
        self._time, self._after = time, after
        self.state = "Connected"
        self.without: set[str] = set()
        """Words of the command lines that find a package missing."""

    def __call__(
        self,
        argv: Sequence[str],
        *,
        timeout: float = 0,
        check: bool = True,
        echo: bool = False,
        interactive: bool = False,
    ) -> Result:
        result = super().__call__(argv, timeout=timeout, check=check, echo=echo, interactive=interactive)
        if "is-missing" in argv[-1]:
            return Result(0, "is-missing\n" if any(word in " ".join(argv) for word in self.without) else "")
        if argv[-1] == "corosync-qdevice-tool -s":
            return Result(0, f"Model:\t\t\tNet\nState:\t\t\t{self.state}\n")
        if argv[-1] not in (CMAP, START) or self._time.passed >= self._after:
            return result
        if check:
            raise CommandError(argv, "exit code 1")
        return Result(1, "", "Can't get key quorum.device.model. Error CS_ERR_NOT_EXIST")


@pytest.fixture
def node(tmp_path: Path) -> Node:
    found = Node(tmp_path)
    found.settings.cluster_conf.write_bytes(CONF)
    members = {f"n{number}": {"id": number, "online": 1, "ip": f"10.0.0.{number}"} for number in (1, 2)}
    cluster = {"name": "lab", "version": 4, "nodes": 2, "quorate": 1}
    text = json.dumps({"nodename": "n2", "version": 1, "cluster": cluster, "nodelist": members})
    (found.settings.mountpoint / ".members").write_text(text)
    return found
