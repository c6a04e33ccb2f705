"""Keys and monitor lists as people paste them, and the output of Ceph's tools."""

import io
import json
import struct

import pytest

from quorate.base.process.prober import Answer
from quorate.node.usage import Space
from quorate.storage.backends.ceph import rbd_diff
from quorate.storage.backends.ceph.client import parse_monitors, pool_space
from quorate.storage.backends.ceph.keys import parse_key
from quorate.storage.names import StorageError
from quorate.storage.space import SpaceError

KEY = "AQAAAAAAAAAAABAAZXhhbXBsZStleGFtcGxlLw=="
OTHER = "AQAAAAAAAAAAABAAAAAAAAAAAAAAAAAAAAAAAA=="
KEYRING = f'[client.pve]\n\tkey = {KEY}\n\tcaps mon = "profile rbd"\n'


@pytest.mark.parametrize(
    "text",
    [
        KEYRING,
        "\ufeff" + KEYRING.replace("\n", "\r\n").rstrip(),
        KEYRING.replace("\n\t", " "),
        KEYRING.replace(" ", "\xa0"),
        f"exported keyring for client.pve\n{KEYRING}# key = {OTHER}\n",
        f"[client.admin]\nkey={OTHER}\n{KEYRING}[client.z]\nkey={OTHER}",
        f"client.pve\n\tkey: {KEY}\n\tcaps: [mon] profile rbd\n",
        f'key = "{KEY}"',
        KEY,
        f" {KEY}\r\n",
    ],
)
def test_key_is_found(text):
    assert parse_key(text, "pve") == KEY


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("/etc/ceph/ceph.client.pve.keyring", "not its path"),
        ("pve.secret", "not its path"),
        (KEYRING.replace("pve", "admin"), "no key for 'client.pve', only for client.admin"),
        (KEY[:-4], "no complete Ceph key"),
        (KEYRING.replace("==", ""), "no complete Ceph key"),
        ("", "no complete Ceph key"),
    ],
)
def test_unusable_key_is_explained_without_showing_it(text, message):
    with pytest.raises(StorageError, match=message) as caught:
        parse_key(text, "pve")
    assert KEY[:30] not in str(caught.value)


@pytest.mark.parametrize(
    ("text", "monitors"),
    [
        ("10.0.0.1 10.0.0.2:6789;a.example, a.example", "10.0.0.1 10.0.0.2:6789 a.example"),
        ("fd00::1,[fd00::2]:3300", "[fd00::1] [fd00::2]:3300"),
        ("[v2:10.0.0.1:3300/0,v1:10.0.0.1:6789/0] [v2:10.0.0.2:3300/0]", "10.0.0.1 10.0.0.2:3300"),
        ("[v2:[fd00::3]:3300,v1:[fd00::3]:6789]", "[fd00::3]"),
    ],
)
def test_monitor_list(text, monitors):
    assert " ".join(map(str, parse_monitors(text))) == monitors


@pytest.mark.parametrize("text", ["-x", "a:0", "a:70000", "a:b", "[a]", "a:keyring=/x", "10.0.0.0/24"])
def test_invalid_monitor_is_refused(text):
    with pytest.raises(StorageError, match="invalid Ceph monitor"):
        parse_monitors(text)


def test_pool_usage_leaves_out_replicas():
    stats = {"stored": 10, "bytes_used": 30, "max_avail": 90}
    answer = Answer(text=json.dumps({"pools": [{"name": "rbd", "stats": stats}]}))
    assert pool_space(answer, "rbd") == Space(100, 10)
    with pytest.raises(SpaceError, match="no usage for pool 'other'"):
        pool_space(answer, "other")


@pytest.mark.parametrize(
    ("records", "message"),
    [
        (b"s" + struct.pack("<Q", 99), "resized"),
        (b"z" + struct.pack("<QQ", 50, 10) + b"w" + struct.pack("<QQ", 0, 1), "misplaced"),
        (b"w" + struct.pack("<QQ", 99, 2), "misplaced"),
        (b"", "unknown record"),
    ],
)
def test_unexpected_diff_is_never_taken_for_a_whole_image(records, message):
    with pytest.raises(StorageError, match=message):
        list(rbd_diff.decode(io.BytesIO(rbd_diff.BANNER + records).read, 100))
