"""What speaks against a join, found before anything is changed."""

from __future__ import annotations

import hmac
import os
import socket
from dataclasses import replace
from pathlib import Path

import pytest

from quorate.api.operations.cluster import preflight as operations
from quorate.base.errors import ClusterError
from quorate.base.findings import Severity
from quorate.cluster.joining import preflight_probes
from quorate.cluster.joining.peer import PeerError
from quorate.cluster.joining.preflight import Facts, Link, judge
from quorate.cluster.joining.preflight_probes import look_at_member, port_of, probe, refuse_if_unreachable
from quorate.corosync.conf_edit import Link as OwnLink
from quorate.node.net.udp_echo import Echo, Place, try_places
from tests.unit.api.cluster_world import Api
from tests.unit.cluster.joinstand import Node

MARK = b"test "
GOOD = Link(number=0, own="10.0.0.4", member="10.0.0.1", port=5405, latency=0.0003, arrives=True, large=True)


def link(**facts: object) -> Facts:
    return Facts(member="n1", links=[replace(GOOD, **facts)])


TABLE = [
    (link(), None, ""),
    (link(arrives=None, latency=None, lost=100), None, ""),  # an original, on which pings are filtered
    (link(arrives=False), "UDP_CLOSED", "packets for UDP port 5405 do not arrive"),
    (link(latency=0.0071), "LATENCY", "7.1 ms on average, Corosync needs less than 5 ms"),
    (link(jitter=0.003), "JITTER", "round trips differ by 3.0 ms"),
    (link(lost=20), "LOSS", "20 % of the packets are lost"),
    (link(large=False), "MTU", "Set the same MTU on all nodes"),
    (Facts(member="n1", closed=[22]), "TCP_CLOSED", "n1 does not answer on TCP port 22"),
    (Facts(member="n1", taken=[5405]), "PORT_TAKEN", "UDP port 5405 is in use"),
    (Facts(member="n1", clock_offset=40.0), "CLOCKS", "this node's clock is 40 s behind that of n1"),
    (Facts(member="n1", versions={"n1": "9.1", "n4": "8.4"}), "VERSIONS", "n1 9.1, n4 8.4"),
    (Facts(member="n1", versions={"n1": "", "n4": "9.2"}), None, ""),
    (Facts(member="", same_key=["10.0.0.9"]), "SAME_KEY", "a cluster that has this node's Corosync key"),
    (Facts(member="n1", used=["the name is taken"]), "NAME_OR_ADDRESS_USED", "the name is taken"),
    (Facts(member="n1", options="--link0 A", incomplete=True), "LINK_MISSING", "give '--link0 A'"),
    (Facts(member="n1", options="--link0 A"), "LINKS_MIXED_UP", "give '--link0 A'"),
    (Facts(member="n1", strangers=["10.0.0.9"]), "OTHER_CLUSTER", "10.0.0.9 sends packets of Corosync"),
]


@pytest.mark.parametrize(("facts", "code", "text"), TABLE)
def test_judgement(facts: Facts, code: str | None, text: str) -> None:
    found = judge(facts)
    assert [report.code for report in found] == ([code] if code else [])
    assert all(text in report.text for report in found)


def test_one_of_two_links_is_enough() -> None:
    closed = replace(GOOD, number=1, arrives=False)
    (found,) = judge(Facts(member="n1", links=[GOOD, closed]))
    assert (found.code, found.severity) == ("UDP_CLOSED", Severity.WARNING)


def free_port() -> int:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as each:
        each.bind(("127.0.0.1", 0))
        return int(each.getsockname()[1])


def test_ports_are_tried_in_both_directions() -> None:
    open_one, closed = Place("127.0.0.1", free_port()), Place("127.0.0.1", free_port())
    with Echo(MARK, [open_one]) as echo:
        found = try_places({open_one: "127.0.0.2", closed: "127.0.0.2"}, MARK)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
            other.bind(("127.0.0.3", 0))
            other.sendto(b"knet", (open_one.address, open_one.port))
            try_places({open_one: "127.0.0.2"}, MARK)  # which is answered after it
    assert (found[open_one].sent, found[open_one].lost) == (5, 0)
    assert (found[closed].times, found[closed].error) == ([], "Connection refused")
    assert (echo.strangers, echo.taken) == ({"127.0.0.3": b"knet"}, [])


def test_a_port_that_is_taken() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind(("127.0.0.1", 0))
        place = Place("127.0.0.1", int(other.getsockname()[1]))
        with Echo(MARK, [place]) as echo:
            pass
    assert echo.taken == [place]


def test_another_cluster_with_this_nodes_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As after copying a node's disk, key included."""
    monkeypatch.setattr(preflight_probes, "PORT", free_port())
    host = Node(tmp_path).host
    key, packet = b"k" * 256, b"knet"
    host.settings.corosync_authkey.parent.mkdir(parents=True, exist_ok=True)
    host.settings.corosync_authkey.write_bytes(key)
    place = Place("127.0.0.1", preflight_probes.PORT)
    with preflight_probes.watching_own_ports(host, {0: OwnLink(place.address)}) as reports:
        for address, signing in (("127.0.0.3", key), ("127.0.0.4", b"another")):
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
                other.bind((address, 0))
                signed = packet + hmac.digest(signing, packet, "sha256")
                other.sendto(signed, (place.address, place.port))
        try_places({place: "127.0.0.2"}, preflight_probes.MARK)  # which is answered after them
    assert [(report.code, report.text.split()[0]) for report in reports] == [
        ("SAME_KEY", "127.0.0.3"),
        ("OTHER_CLUSTER", "127.0.0.4"),
    ]


def test_the_port_of_a_link() -> None:
    totem = {"interface": {"1": {"mcastport": "6000"}}}
    assert [port_of(totem, number) for number in (0, 1, 2)] == [5405, 6000, 5407]


class Member:
    """A member's API on this host, at 127.0.0.2; ``filtered``: nothing that it sends arrives."""

    host = "127.0.0.2"
    clock_offset = 0.2

    def __init__(self, node: Node, port: int, *, filtered: bool = False) -> None:
        self.node = node
        self.filtered = filtered
        self.others: list[dict[str, str]] = []
        self.more: dict[str, str] = {}
        conf = (
            f"totem {{ interface {{ linknumber: 0 mcastport: {port} }} }}"
            f" nodelist {{ node {{ name: n2 nodeid: 1 ring0_addr: 127.0.0.2 }} }}"
        )
        node.settings.cluster_conf.write_text(conf)
        self.totem = {"interface": {"0": {"mcastport": str(port)}}}

    def call(self, method: str, path: str, form: dict[str, str] | None = None) -> object:
        if path == "/cluster/config/join":
            return {
                "preferred_node": "n2",
                "totem": self.totem,
                "nodelist": [{"name": "n2", "ring0_addr": "127.0.0.2", **self.more}, *self.others],
            }
        if path == "/cluster/config/probe":
            assert form is not None
            address = "127.0.0.4" if self.filtered else form["link0"]
            return probe(self.node.host, form["mark"], {0: address})
        raise PeerError(501, "not implemented")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_way_to_a_member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preflight_probes, "TCP_PORTS", ())
    node = Node(tmp_path)
    links = {0: OwnLink("127.0.0.1")}
    port = free_port()
    facts = look_at_member(node.host, Member(node, port), links)
    (found,) = facts.links
    assert (found.own, found.member, found.port, found.arrives) == ("127.0.0.1", "127.0.0.2", port, True)
    assert found.latency is not None
    assert (facts.taken, facts.strangers, facts.clock_offset) == ([], [], 0.2)

    crowded = Member(node, port)
    crowded.others = [{"name": "n5", "ring0_addr": "127.0.0.1"}, {"name": node.host.node}]
    address, name = look_at_member(node.host, crowded, links).used
    assert address == "address 127.0.0.1 is already that of 'n5' in the cluster"
    assert name.startswith(f"the cluster already has a node '{node.host.node}'")

    crowded.others = []
    crowded.more = {"ring1_addr": "127.0.0.3"}
    found = look_at_member(node.host, crowded, links)
    assert (found.options, found.incomplete) == ("--link0 ADDRESS --link1 ADDRESS", True)
    refuse_if_unreachable(node.host, crowded, links, force=False)  # the member does it
    assert "use '--link0 ADDRESS --link1 ADDRESS'" in node.said.err[-1]

    filtered = Member(node, port, filtered=True)
    with pytest.raises(ClusterError, match=r"do not arrive(?s:.*)Nothing was changed"):
        refuse_if_unreachable(node.host, filtered, links, force=False)
    refuse_if_unreachable(node.host, filtered, links, force=True)
    assert "do not arrive" in node.said.err[-1]


def test_the_operations(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node(tmp_path)
    Member(node, free_port())
    monkeypatch.setattr(operations, "host_of", lambda ctx: node.host)
    api = Api(node.settings)
    (tried,) = api("POST", "/cluster/config/probe", mark="0123456789abcdef", link0="127.0.0.1")
    assert (tried["link"], tried["sent"], tried["received"]) == (0, 5, 0)
    monkeypatch.setattr("quorate.cluster.joining.peer.Peer.login", lambda *_: None)
    monkeypatch.setattr(
        preflight_probes, "look_at_member", lambda *_: Facts(member="n1", links=[GOOD], closed=[22])
    )
    result = api(
        "POST", "/cluster/config/check", hostname="n1", fingerprint=":".join(["AB"] * 32), password="x"
    )
    assert result["links"][0]["latency"] == 300
    assert result["links"][0]["open"] == 1
    assert [report["code"] for report in result["reports"]] == ["TCP_CLOSED"]
