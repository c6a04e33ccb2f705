"""Join tokens: made and used up by the cluster, carried as text, shown by a node that joins."""

from __future__ import annotations

import functools
import io
import json
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.api.operations.cluster import join_tokens as operations
from quorate.base.errors import ClusterError
from quorate.base.process.commands import Result
from quorate.cli.commands.pvecm import tokens as pvecm_tokens
from quorate.cli.framework.commandtree import CommandFailed
from quorate.cluster.joining import join_by_token
from quorate.cluster.joining.join import JoinRequest, join
from quorate.cluster.joining.join_by_token import find_member, links_for
from quorate.cluster.joining.join_token import JoinToken, JoinTokenError, MemberAddress, own_links, read_token
from quorate.cluster.joining.join_tokens import FILE
from quorate.cluster.joining.peer import Peer
from quorate.cluster.keys import certificates as certs
from quorate.corosync.conf_edit import Link
from quorate.schema import ApiError
from tests.unit.api.cluster_world import Api
from tests.unit.cluster.joinstand import CONF, NOW, Cluster, Node, serve, usual_answers

CLUSTER_CONF = b"""totem { version: 2 cluster_name: lab config_version: 4 }
nodelist { node { name: n1 nodeid: 1 ring0_addr: 10.0.0.1 }
node { name: n2 nodeid: 2 ring0_addr: 10.0.0.2 ring1_addr: 10.1.0.2 } }"""
TOKEN = JoinToken(
    token_id="0123abcd",
    secret="s3cret",
    cluster="lab",
    ends=NOW + 60,
    ca="AB:CD",
    members=(MemberAddress(address="10.0.0.1"), MemberAddress(address="10.0.0.3", pin="EF")),
    links={0: "10.0.0.1", 1: "10.1.0.1"},
)


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    small = certs.new_key
    monkeypatch.setattr(certs, "new_key", lambda bits: small(2048))
    return Node(tmp_path)


# -- the text -------------------------------------------------------------------------------------------


def test_the_text_is_one_line_and_comes_back() -> None:
    text = TOKEN.to_text()
    assert read_token(text) == TOKEN
    assert text.isprintable()
    assert " " not in text


def test_the_text_survives_mail_programs_and_editors() -> None:
    text = TOKEN.to_text()
    assert read_token(f"\ufeff  {text[:40]}\r\n{text[40:]}\r\n") == TOKEN


@pytest.mark.parametrize("end", [0, 8, 9, 40, -1])
def test_half_a_token_is_none_and_is_not_quoted(end: int) -> None:
    text = TOKEN.to_text()[:end]
    with pytest.raises(JoinTokenError) as refused:
        read_token(text)
    assert text[9:] == "" or text[9:] not in str(refused.value)
    assert "s3cret" not in repr(TOKEN)


def test_the_page_of_a_new_node_takes_one(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """It joins as a task; what is wrong with the token is said before."""
    api = Api(node.settings)
    monkeypatch.setattr(operations, "host_of", lambda ctx: node.host)
    for text, reason in (("QUORATE1.abc", "no join token"), (TOKEN.to_text(), "has ended")):
        node.host.clock.sleep(TOKEN.ends - NOW if text == TOKEN.to_text() else 0)
        with pytest.raises(ApiError) as refused:
            api("POST", "/cluster/config/join/token", token=text)
        assert reason in str({"": refused.value.message} | (refused.value.errors or {}))
    started: list[str] = []
    peer = Peer("10.0.0.1", pin="AB")
    monkeypatch.setattr(join_by_token, "find_member", lambda *_: peer)
    monkeypatch.setattr("quorate.tasks.start_worker", lambda kind, *_, **__: started.append(kind) or "UPID")
    assert api("POST", "/cluster/config/join/token", token=TOKEN.to_text(), link0="10.0.0.4") == "UPID"
    assert started == ["clusterjoin"]


# -- the cluster's side ---------------------------------------------------------------------------------


@pytest.fixture
def api(node: Node, monkeypatch: pytest.MonkeyPatch) -> Api:
    """A member, with what signs tickets."""
    node.settings.cluster_conf.write_bytes(CLUSTER_CONF)
    node.host.cfs.make_directory("priv")
    certs.ensure_ca(node.host)
    certs.ensure_auth_key(node.host)
    certs.ensure_www_key(node.host)
    monkeypatch.setattr(operations, "host_of", lambda ctx: node.host)
    return Api(node.settings)


def test_a_token_is_good_for_one_node(node: Node, api: Api) -> None:
    made = api("POST", "/cluster/config/tokens", lifetime="600", comment="rack 4")
    token = read_token(made["token"])
    assert (token.cluster, token.ends, token.members[0].address) == ("lab", NOW + 600, "10.0.0.2")
    assert token.links == {0: "10.0.0.2", 1: "10.1.0.2"}
    assert token.ca == certs.fingerprint(api("GET", "/cluster/config/ca").encode())
    (listed,) = api("GET", "/cluster/config/tokens")
    assert (listed["id"], listed["comment"], listed["user"]) == (made["id"], "rack 4", "root@pam")
    stored = (node.settings.mountpoint / FILE).read_text()
    assert token.secret not in stored

    path = f"/cluster/config/tokens/{token.token_id}"
    with pytest.raises(ApiError, match="not valid") as refused:
        api("POST", path, user="", secret="guessed", node="n3")
    assert refused.value.status == 401
    answer = api("POST", path, user="", secret=token.secret, node="n3")
    assert answer["ticket"].startswith("PVE:root@pam:")
    with pytest.raises(ApiError, match="it was used"):
        api("POST", path, user="", secret=token.secret, node="n4")
    assert not (node.settings.mountpoint / FILE).exists()


def test_a_token_ends_by_itself(node: Node, api: Api) -> None:
    token = read_token(api("POST", "/cluster/config/tokens", lifetime="600")["token"])
    node.time.wait(601)
    assert api("GET", "/cluster/config/tokens") == []
    with pytest.raises(ApiError, match="has ended"):
        api("POST", f"/cluster/config/tokens/{token.token_id}", secret=token.secret, node="n3")


def test_a_token_of_a_clock_that_was_ahead_does_not_live_on(node: Node, api: Api) -> None:
    node.time.wait(3 * 365 * 86400)
    token = read_token(api("POST", "/cluster/config/tokens", lifetime="600")["token"])
    node.time.wait(-3 * 365 * 86400)
    assert api("GET", "/cluster/config/tokens") == []
    with pytest.raises(ApiError, match="has ended"):
        api("POST", f"/cluster/config/tokens/{token.token_id}", secret=token.secret, node="n3")


def test_a_token_is_revoked(api: Api) -> None:
    made = api("POST", "/cluster/config/tokens")
    api("DELETE", f"/cluster/config/tokens/{made['id']}")
    assert api("GET", "/cluster/config/tokens") == []
    with pytest.raises(ApiError, match="there is no join token"):
        api("DELETE", f"/cluster/config/tokens/{made['id']}")


def test_without_a_cluster_there_is_nothing_to_join(node: Node, api: Api) -> None:
    node.settings.cluster_conf.unlink()
    with pytest.raises(ApiError, match="not in a cluster"):
        api("POST", "/cluster/config/tokens")


# -- the joining node -----------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with serve(Cluster(), tmp_path_factory.mktemp("peer")) as cluster:
        usual_answers(cluster)
        cluster.set("GET", "/cluster/config/ca", cluster.ca)
        ticket = {"ticket": "PVE:root@pam:5::sig", "CSRFPreventionToken": "5:csrf"}
        cluster.set("POST", "/cluster/config/tokens/0123abcd", ticket)
        yield cluster


def token_for(cluster: Cluster, **changes: object) -> JoinToken:
    values = {
        "token_id": "0123abcd",
        "secret": "s3cret",
        "cluster": "lab",
        "ends": NOW + 60,
        "ca": certs.fingerprint(cluster.ca.encode()),
        "members": (MemberAddress(address="127.0.0.1"),),
    }
    return JoinToken(**{**values, **changes})


def test_a_node_joins_without_a_password(node: Node, server: Cluster) -> None:
    server.asked.clear()
    token = token_for(server)
    peer = find_member(node.host, token, make=functools.partial(Peer, port=server.port, timeout=10))
    join(node.host, JoinRequest("127.0.0.1", links={0: Link("10.0.0.2")}), peer, token)
    assert node.settings.corosync_conf.read_bytes() == CONF
    assert server.requests()[:3] == [
        "GET /cluster/config/ca",
        "POST /cluster/config/tokens/0123abcd",
        "GET /cluster/config/apiversion",
    ]
    assert server.asked[1][2] == {"secret": "s3cret", "node": "n2"}


def test_after_a_refusal_another_token_is_needed(node: Node, server: Cluster) -> None:
    """The login has used it up, and only who is logged in can look at the way to the cluster."""

    def refuse(_links: object) -> None:
        raise ClusterError("link0 is closed")

    token = token_for(server)
    peer = find_member(node.host, token, make=functools.partial(Peer, port=server.port, timeout=10))
    request = JoinRequest("127.0.0.1", links={0: Link("10.0.0.2")})
    with pytest.raises(ClusterError, match=r"link0 is closed\nThe join token is used up: get another"):
        join(node.host, request, peer, token, refuse)
    assert not node.settings.corosync_conf.exists()


def test_the_secret_is_shown_to_the_right_cluster_alone(node: Node, server: Cluster) -> None:
    server.asked.clear()
    make = functools.partial(Peer, port=server.port, timeout=10)
    with pytest.raises(ClusterError, match="belongs to another cluster"):
        find_member(node.host, token_for(server, ca=":".join(["AB"] * 32)), make=make)
    other = certs.new_ca(certs.new_key(2048), certs._now(node.host)).decode()
    server.set("GET", "/cluster/config/ca", other)
    try:
        with pytest.raises(ClusterError, match="was not signed by"):
            find_member(node.host, token_for(server, ca=certs.fingerprint(other.encode())), make=make)
    finally:
        server.set("GET", "/cluster/config/ca", server.ca)
    assert {method for method, _, _ in server.asked} == {"GET"}


def test_another_member_is_asked_where_one_does_not_answer(node: Node, server: Cluster) -> None:
    def make(address: str, **options: object) -> Peer:
        return Peer("127.0.0.1", port=1 if address == "dead" else server.port, timeout=10, **options)

    members = tuple(MemberAddress(address=address) for address in ("dead", "127.0.0.1"))
    assert find_member(node.host, token_for(server, members=members), make=make).port == server.port
    with pytest.raises(ClusterError, match="no member of the join token answers"):
        find_member(node.host, token_for(server, members=members[:1]), make=make)


def test_a_member_that_says_nothing_is_not_waited_for_as_long_as_a_call(
    node: Node, server: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(join_by_token, "IDENTIFY_SECONDS", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        make = functools.partial(Peer, port=silent.getsockname()[1], timeout=3600)
        with pytest.raises(ClusterError, match="no member of the join token answers"):
            find_member(node.host, token_for(server), make=make)


def test_an_old_token_is_not_shown_to_anybody(node: Node, server: Cluster) -> None:
    """Whose node's clock is ahead would get one that is too old again and again."""
    with pytest.raises(ClusterError, match="has ended") as refused:
        find_member(node.host, token_for(server, ends=NOW - 60))
    told = [time.strftime("%Y-%m-%d %H:%M", time.localtime(when)) for when in (NOW - 60, NOW)]
    assert f"it was good until {told[0]}, and this node's clock says {told[1]}" in str(refused.value)
    assert "'timedatectl set-ntp true'" in str(refused.value)


def test_this_nodes_addresses_follow_from_the_networks(node: Node) -> None:
    addresses = ("10.0.0.4", "10.1.0.4")
    shown = [{}, *({"addr_info": [{}, {"local": each, "prefixlen": 24}]} for each in addresses)]
    answered = Result(0, json.dumps(shown))
    host = type(node.host)(settings=node.settings, node="n4", run=lambda *_a, **_k: answered)
    assert links_for(host, TOKEN) == {0: Link("10.0.0.4"), 1: Link("10.1.0.4")}


def test_addresses_that_are_not_clear_are_asked_for() -> None:
    own = ["10.0.0.4/24", "10.0.0.5/24"]
    with pytest.raises(JoinTokenError) as refused:
        own_links(TOKEN.links, own)
    assert str(refused.value).splitlines() == [
        "link0: this node has several addresses in the network of '10.0.0.1'",
        "link1: this node has no address in the network of '10.1.0.1'",
        "Name this node's addresses: --link0 ADDRESS --link1 ADDRESS",
    ]
    assert own_links({0: "10.9.0.1"}, own) == {}, "with one link the address of the node's name will do"
    assert own_links({0: "fd00::1"}, ["fd00::4/64", *own]) == {0: "fd00::4"}


# -- on the command line --------------------------------------------------------------------------------


def test_the_token_comes_from_a_file_or_standard_input(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = f"{TOKEN.to_text()}\r\n"
    (tmp_path / "token").write_text(text)
    monkeypatch.setattr("sys.stdin", io.StringIO(text))
    for given in (TOKEN.to_text(), str(tmp_path / "token"), "-"):
        assert pvecm_tokens.read(given) == TOKEN
    with pytest.raises(CommandFailed, match="unable to read the join token from 'none'"):
        pvecm_tokens.read("none")
