"""Whatever texts the daemon was given: its answers are JSON that every client reads."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given, strategies as st

from quorate.corosync.address import Address
from quorate.pmxcfs.dfsm.effects import Clock
from quorate.pmxcfs.ipc.connection import finished
from quorate.pmxcfs.status.clinfo import ClusterInfo, Node
from quorate.pmxcfs.status.clusterlog import ClusterLog
from quorate.pmxcfs.status.guest_properties import GuestScan
from quorate.pmxcfs.status.kvstore import Update
from quorate.pmxcfs.status.status import MessageType, Status
from quorate.pmxcfs.tree.tree import Tree
from tests.support.ipc_vectors import put

GUEST = b"nodes/n1/qemu-server/100.conf"
TEXTS = [b"plain", b'say "hi"', b"C:\\new\\unit", b"end\\", b'\\"', b"\\u12", "größe".encode(), b"\xff\xe9"]


def read(text: bytes) -> Any:
    """As strict as Perl's JSON: valid UTF-8, no control characters, no half of a surrogate pair."""
    value = json.loads(text.decode("utf-8"))
    json.dumps(value, ensure_ascii=False).encode("utf-8")
    return value


def shown(text: bytes) -> str:
    """What a reader sees of bytes that may be no UTF-8."""
    return text.decode("utf-8", "replace")


def log_entry(**fields: bytes) -> dict[str, Any]:
    log = ClusterLog()
    texts = {"node": b"n1", "ident": b"root@pam", "tag": b"t", "message": b"m", **fields}
    log.new(pid=1, priority=6, time=5, **texts)
    return dict(read(log.json())["data"][0])


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        (b"C:\\new\\unit", "C:\\new\\unit"),
        (b"regex \\d+\\.", "regex \\d+\\."),
        (b"ends with \\", "ends with \\"),
        (b'a "quoted\\" word', 'a "quoted\\" word'),
        ("größe".encode(), "größe"),
        (b"gr\\u00f6\\u00dfe", "größe"),  # so clients send what is not ASCII
        (b"\\ud83d\\ude00", "\N{GRINNING FACE}"),
        (b"half \\ud83d of it", "half \\ud83d of it"),
        (b"no digits \\u12g4", "no digits \\u12g4"),
    ],
)
def test_messages_of_the_cluster_log(message: bytes, expected: str) -> None:
    assert log_entry(message=message)["msg"] == expected


@pytest.mark.parametrize("text", TEXTS)
def test_users_and_tags_of_the_cluster_log(text: bytes) -> None:
    entry = log_entry(ident=text, tag=text, node=text)
    assert (entry["user"], entry["tag"], entry["node"]) == (shown(text),) * 3


@given(st.binary(max_size=60), st.binary(max_size=20), st.binary(max_size=20))
def test_any_bytes_in_the_cluster_log(message: bytes, ident: bytes, tag: bytes) -> None:
    log_entry(message=message, ident=ident, tag=tag)


@pytest.mark.parametrize("text", [*TEXTS, b"tab\tin", b"bell\x07in"])
def test_properties_of_guests(text: bytes) -> None:
    tree = Tree.new(0)
    put(tree, GUEST, b"name: " + text + b"\n")
    for vmid in (0, 100):
        result, answer = finished(GuestScan().work(tree, vmid, [b"name", b'a"b']))
        assert (result, read(answer)) == (0, {"100": {"name": shown(text)}})


def test_names_of_properties() -> None:
    tree = Tree.new(0)
    put(tree, GUEST, b'a"b: 1\n')
    assert read(finished(GuestScan().work(tree, 100, [b'a"b']))[1]) == {"100": {'a"b': "1"}}


def test_a_guest_whose_file_is_empty_has_no_properties() -> None:
    """As it has with a file that says something else; the original answers EIO."""
    tree = Tree.new(0)
    put(tree, GUEST, b"")
    for vmid in (0, 100):
        assert finished(GuestScan().work(tree, vmid, [b"lock"])) == (0, b"{\n\n}\n")


@pytest.mark.parametrize("text", [*TEXTS, b"tab\tin"])
def test_keys_addresses_and_names(text: bytes) -> None:
    tree = Tree.new(0)
    status = Status(
        "n1", ip="10.0.0.1", pid=1, cluster=True, tree=lambda: tree, quorate=lambda: True, now=lambda: 5
    )
    name = text.decode("utf-8", "surrogateescape")
    status.set_cluster_info(ClusterInfo(name, 1, {1: Node(1, "n1", 1), 2: Node(2, name, 1)}))
    assert status.set_value(text, b"1")[0] == 0
    for update in (Update(text, b"1"), Update(b"nodeip", text + b"\0")):
        payload = b"".join(update.parts())
        status.deliver(Address(2, 7), MessageType.UPDATE, 0, payload, Clock(0, 0.0), own=False, lowest=False)
    assert read(status.version())["kvstore"] == {"n1": {shown(text): 0}, shown(text): {shown(text): 0}}
    members = read(status.members())
    assert members["cluster"]["name"] == shown(text)
    assert members["nodelist"][shown(text)]["ip"] == shown(text)
