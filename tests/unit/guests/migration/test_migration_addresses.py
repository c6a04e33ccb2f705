"""By which address a migration reaches its target; with a network, both nodes need exactly one in it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quorate.base.process.commands import CommandError, Result
from quorate.base.settings import Settings
from quorate.guests.migration.addresses import Usual, check_connection, target_address
from quorate.guests.migration.protocol import MigrationError
from quorate.node.host import Host

NETWORK = "10.1.2.0/24"


class Nodes:
    """``here``: this node's addresses in the network; ``there``: what the target's pvecm prints."""

    def __init__(self, here: list[str], there: str | CommandError) -> None:
        self.here, self.there = here, there
        self.asked: list[str] = []

    def __call__(self, argv: list[str], **_: object) -> Result:
        if argv[0] == "ip":
            found = [{"local": address, "prefixlen": 24, "family": "inet"} for address in self.here]
            return Result(0, json.dumps([{"ifname": "eth1", "addr_info": found}] if found else []))
        self.asked = list(argv)
        if isinstance(self.there, CommandError):
            raise self.there
        return Result(0, self.there)


def host_of(root: Path, nodes: Nodes) -> Host:
    place = root / "etc/pve"
    place.mkdir(parents=True)
    members = {
        name: {"id": id_, "online": 1, "ip": f"10.0.0.{id_}"} for id_, name in enumerate(("n1", "n2"), 1)
    }
    cluster = {"name": "lab", "version": 1, "nodes": 2, "quorate": 1}
    (place / ".members").write_text(
        json.dumps({"nodename": "n1", "version": 1, "cluster": cluster, "nodelist": members})
    )
    return Host(settings=Settings(root=root), node="n1", run=nodes)  # type: ignore[arg-type]


def test_without_a_network_it_is_the_clusters(tmp_path: Path) -> None:
    assert target_address(host_of(tmp_path, Nodes([], "")), "n2", None) == "10.0.0.2"


def test_the_target_tells_its_own(tmp_path: Path) -> None:
    nodes = Nodes(["10.1.2.1"], "Welcome!\nip: '10.1.2.2'\n")
    assert target_address(host_of(tmp_path, nodes), "n2", NETWORK) == "10.1.2.2"
    assert "root@10.0.0.2" in nodes.asked
    assert nodes.asked[-2:] == [NETWORK, "-get_migration_ip"]


FAILED = CommandError(
    ["ssh"], "exit code 255", "could not get migration ip: multiple, different, IP address\n"
)


@pytest.mark.parametrize(
    ("here", "there", "reason"),
    [
        ([], "", r"^no IP address configured on local node for network '10\.1\.2\.0/24'$"),
        (["10.1.2.1", "10.1.2.9"], "", r"^multiple, different, IP address configured for network"),
        (["10.1.2.1"], "no quorum\n", r"^failed to get ip for node 'n2' in network '10\.1\.2\.0/24'$"),
        (["10.1.2.1"], FAILED, r"^could not get migration ip: multiple, different, IP address$"),
    ],
)
def test_refusals(tmp_path: Path, here: list[str], there: str | CommandError, reason: str) -> None:
    with pytest.raises(MigrationError, match=reason):
        target_address(host_of(tmp_path, Nodes(here, there)), "n2", NETWORK)


def test_a_network_that_does_not_lead_there(tmp_path: Path) -> None:
    silent = CommandError(
        ["ssh"], "exit code 255", "ssh: connect to host 10.1.2.2 port 22: No route to host\n"
    )
    reason = (
        r"^Can't connect to destination address \(10\.1\.2\.2\) using public key authentication: .*No route"
    )
    with pytest.raises(MigrationError, match=reason):
        check_connection(host_of(tmp_path, Nodes([], silent)), "n2", "10.1.2.2")


def test_what_the_cluster_is_set_to(tmp_path: Path) -> None:
    host = host_of(tmp_path, Nodes([], ""))
    assert Usual.of(host) == Usual(type="secure")
    file = tmp_path / "etc/pve/datacenter.cfg"
    file.write_text(f"migration: tls,network={NETWORK}\nbwlimit: migration=1000,default=5\n")
    speeds = {"migration": 1000, "default": 5}
    assert Usual.of(host) == Usual(type="tls", network=NETWORK, speeds=speeds)
    file.write_text("migration: insecure\n")
    assert Usual.of(host) == Usual(type="insecure")
