"""Expected votes that end by themselves, and what an action would cost."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorate.base.errors import ClusterError
from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.cluster.expected import cost_of_absence, end_after, expect, loss_of_quorum, seconds_of
from quorate.node.host import Host


def test_times_as_people_write_them() -> None:
    assert [seconds_of(time) for time in ("90s", "10m", "2h")] == [90, 600, 7200]
    for wrong in ("10", "0m", "m", "1d", "10 m", "-5m"):
        with pytest.raises(ClusterError, match="is no time"):
            seconds_of(wrong)


def test_the_last_call_says_when_it_ends(tmp_path: Path) -> None:
    called: list[str] = []

    def run(argv: Sequence[str], **_: Any) -> Result:
        called.append(" ".join(argv))
        return Result(0)

    host = Host(settings=Settings(root=tmp_path), node="n1", run=run)
    end_after(host, None)
    assert [line.split()[1] for line in called] == ["stop", "reset-failed"]
    end_after(host, "10m")
    assert called[-1].startswith("systemd-run --unit=pve-expected-votes --on-active=600 ")
    assert called[-1].endswith(" corosync-cfgtool -R")


def test_the_last_call_counts_whichever_node_it_was_on(tmp_path: Path) -> None:
    """The end that somebody ordered elsewhere would take the quorum from all."""
    called: list[str] = []

    def run(argv: Sequence[str], **_: Any) -> Result:
        called.append(" ".join(argv))
        return Result(0)

    host = Host(settings=Settings(root=tmp_path), node="n1", run=run)
    host.settings.mountpoint.mkdir(parents=True)
    nodes = {f"n{n}": {"id": n, "online": int(n < 3), "ip": f"10.0.0.{n}"} for n in (1, 2, 3)}
    members = {"nodename": "n1", "version": 1, "cluster": {"name": "lab", "quorate": 1}, "nodelist": nodes}
    (host.settings.mountpoint / ".members").write_text(json.dumps(members))
    end_after(host, None)
    (elsewhere,) = [line for line in called if "ssh" in line]
    assert "root@10.0.0.2 systemctl stop pve-expected-votes.timer" in elsewhere


def test_a_number_that_corosync_would_refuse_is_never_tried(tmp_path: Path) -> None:
    called: list[str] = []

    def run(argv: Sequence[str], **_: Any) -> Result:
        called.append(" ".join(argv))
        return Result(0, "Expected votes:   3\nTotal votes:      1\nQuorum:           2 Activity blocked\n")

    host = Host(settings=Settings(root=tmp_path), node="n1", run=run)
    with pytest.raises(ClusterError, match="is this node part of a cluster"):
        expect(host, 1)
    host.settings.mountpoint.mkdir(parents=True)
    host.settings.cluster_conf.write_text("totem { version: 2 }\n")
    with pytest.raises(ClusterError, match="1 of 3 votes are present"):
        expect(host, 2)
    assert called == ["corosync-quorumtool -s"]
    expect(host, 1, "10m")
    assert "corosync-quorumtool -e 1" in called
    assert called[-1].startswith("systemd-run")


def test_a_node_without_a_cluster_has_nothing_to_lose(tmp_path: Path) -> None:
    assert loss_of_quorum(Host(settings=Settings(root=tmp_path), node="n1"), "a reboot") is None


TWO_AND_DEVICE = """totem { config_version: 1 cluster_name: lab }
nodelist { node { name: n1 nodeid: 1 ring0_addr: 10.0.0.1 } node { name: n2 nodeid: 2 ring0_addr: 10.0.0.2 } }
quorum { provider: corosync_votequorum device { model: net votes: 1 } }
"""


def clustered(tmp_path: Path, conf: str, said: str) -> Host:
    """n1, without /etc/pve: it may hang."""
    host = Host(settings=Settings(root=tmp_path), node="n1", run=lambda *_a, **_k: Result(0, said))
    host.settings.corosync_conf.parent.mkdir(parents=True)
    host.settings.corosync_conf.write_text(conf)
    return host


def told(expected: int, total: int, quorum: int, *rows: str) -> str:
    """As corosync-quorumtool tells it."""
    head = f"Expected votes:   {expected}\nTotal votes:      {total}\nQuorum:           {quorum}\n"
    return "\n".join([head, "    Nodeid      Votes Name", *rows, ""])


@pytest.mark.parametrize("given", [0, 1])
def test_a_reboot_costs_quorum_while_the_qdevices_server_is_off(tmp_path: Path, given: int) -> None:
    """Then its vote does not stand in for the node's."""
    said = f"""Expected votes:   3
Total votes:      {2 + given}
Quorum:           2
    Nodeid      Votes    Qdevice Name
0x00000001          1   A,{"V" if given else "NV"},NMW 10.0.0.1 (local)
0x00000002          1   A,{"V" if given else "NV"},NMW 10.0.0.2
0x00000000          {given}            Qdevice
"""
    loss = loss_of_quorum(clustered(tmp_path, TWO_AND_DEVICE, said), "a reboot")
    if given:
        assert loss is None
    else:
        assert loss is not None
        assert "1 of 3 votes remain, 2 are needed" in loss
        assert loss.endswith(
            "Start the QDevice (corosync-qdevice on each node, corosync-qnetd on its server) first"
        )


TWO = TWO_AND_DEVICE.replace("device { model: net votes: 1 } ", "")
ONE_ROW, OTHER_ROW = "0x00000001          1 10.0.0.1 (local)", "0x00000002          1 10.0.0.2"


@pytest.mark.parametrize(
    ("said", "loss"),
    [
        (told(2, 2, 2, ONE_ROW, OTHER_ROW), "1 of 2 votes remain, 2 are needed"),
        (told(2, 2, 1, ONE_ROW, OTHER_ROW), None),  # two_node: 1
        (told(1, 1, 1, ONE_ROW), "0 of 1 votes remain, 1 are needed"),  # after 'pvecm expected 1'
        (told(2, 1, 2, ONE_ROW), None),  # there is none to lose
    ],
)
def test_corosyncs_own_numbers_count(tmp_path: Path, said: str, loss: str | None) -> None:
    found = cost_of_absence(clustered(tmp_path, TWO, said), "a reboot")
    assert found is None if loss is None else loss in str(found)


def test_what_several_nodes_cost_together(tmp_path: Path) -> None:
    host = clustered(tmp_path, TWO, told(2, 2, 2, ONE_ROW, OTHER_ROW))
    assert "until 'n1', 'n2' are back" in str(cost_of_absence(host, "that", ["n1", "n2"]))
    with pytest.raises(ClusterError, match=r"no such node: n7\. The cluster has n1, n2"):
        cost_of_absence(host, "that", ["n1", "n7"])
    with pytest.raises(ClusterError, match="no such node: renamed"):  # the host's name, by hand
        cost_of_absence(replace(host, node="renamed"), "that")


def test_nothing_is_said_of_votes_that_corosync_does_not_tell(tmp_path: Path) -> None:
    host = clustered(tmp_path, TWO, "")
    assert loss_of_quorum(host, "a reboot") is None
    with pytest.raises(ClusterError, match="does not tell the votes"):
        cost_of_absence(host, "a reboot")
