"""The parser and writer of ceph.conf."""

import pytest

from quorate.ceph.monitors import remove_from_conf
from quorate.config.ceph import CephConf, CephConfError

TYPED = """# our cluster
[mon.b]
public addr = 10.0.0.2 ; rack 2

[custom]
text = "a # b"
[global]
  # two copies
  osd pool default size=2
  fsid = f
  note = a\\#b
[mon]
x =
[client]
keyring = /etc/pve/priv/$cluster.$name.keyring
# the end
"""
WRITTEN = """[global]
\tfsid = f
\tnote = a\\#b
\t# two copies
\tosd_pool_default_size = 2

[client]
\tkeyring = /etc/pve/priv/$cluster.$name.keyring

[mon]
\tx =

# our cluster
[mon.b]
\tpublic_addr = 10.0.0.2 ; rack 2

[custom]
\ttext = "a # b"

# the end
"""


@pytest.mark.parametrize(
    "text",
    [
        TYPED,
        WRITTEN,
        "\ufeff" + TYPED,
        TYPED.replace("\n", " \r\n"),
        TYPED.replace("\n", "\r"),
        TYPED.rstrip(),
    ],
)
def test_file_is_written_in_order_with_comments_and_unknown_keys(text):
    assert CephConf(text).to_text() == WRITTEN


def test_values_lose_quotes_escapes_and_comments():
    conf = CephConf(TYPED + "[osd]\nlong = a \\\nb\n")
    assert conf.get("mon.b", "public_addr") == "10.0.0.2"
    assert conf.get("custom", "text") == "a # b"
    assert conf.get("global", "note") == "a#b"
    assert conf.get("osd", "long") == "a b"
    assert conf.ids("mon") == ["b"]


@pytest.mark.parametrize("value", ["a#b;c", '"quoted"', "back\\", "[v2:[::1]:3300]"])
def test_value_survives_a_round_trip(value):
    conf = CephConf()
    conf.set("global", "key", value)
    assert CephConf(conf.to_text()).get("global", "key") == value


def test_value_cannot_add_a_line():
    with pytest.raises(CephConfError, match="one line"):
        CephConf().set("global", "key", "a\nauth_client_required = none")


@pytest.mark.parametrize(("text", "line"), [("a = b\n", 1), ("[global]\n\nfsid\n", 3), ("[global\n", 1)])
def test_invalid_line_is_reported_by_number(text, line):
    with pytest.raises(CephConfError, match=f"line {line}:"):
        CephConf(text)


@pytest.mark.parametrize(
    ("entry", "address"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("10.0.0.1:6789", "10.0.0.1"),
        ("[v2:10.0.0.1:3300/0,v1:10.0.0.1:6789/0]", "10.0.0.1"),
        ("fd00::1", "fd00::1"),
        ("[v2:[fd00::1]:3300,v1:[fd00::1]:6789]", "fd00::1"),
    ],
)
def test_destroyed_monitor_leaves_mon_host_in_every_notation(entry, address):
    conf = CephConf(f"[global]\nmon_host = 10.0.0.11,{entry} 10.0.0.2\n[mon.a]\n")
    remove_from_conf(conf, "a", {address})
    assert conf.to_text() == "[global]\n\tmon_host = 10.0.0.11 10.0.0.2\n\n"
