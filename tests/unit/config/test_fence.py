"""The grammar of ha/fence.cfg."""

import pytest

from quorate.config.availability.fence import parse_fence_config, parse_options, replace_node
from quorate.config.lines import decode

CLEAN = """# rack 1
device pdu:1 fence_apc_snmp ip=10.0.0.8 community="my secret" # left
device pdu:2 fence_apc_snmp ip=10.0.0.9 password=a#b --inet4-only
connect pdu:1 node=n1 plug=3
connect pdu:2 node=n1 plug=3
connect pdu:2 node=n2 plug=4
"""


def summary(text):
    config = parse_fence_config(text)
    outlets = [(outlet.device, outlet.node, outlet.options) for outlet in config.connections]
    return {name: device.options for name, device in config.devices.items()}, outlets, config.problems


def test_devices_and_connections_are_parsed():
    devices, outlets, problems = summary(CLEAN)
    assert devices == {
        "pdu:1": {"ip": "10.0.0.8", "community": "my secret"},
        "pdu:2": {"ip": "10.0.0.9", "password": "a#b", "inet4_only": "1"},
    }
    assert outlets[2] == ("pdu:2", "n2", {"plug": "4"})
    assert problems == []


@pytest.mark.parametrize(
    "content",
    [
        CLEAN.replace("\n", "\r\n").encode("utf-8-sig"),
        CLEAN.encode("utf-16"),
        CLEAN.replace(" node", "\t\u00a0node").replace("\n", "  \n\n  ").rstrip().encode(),
    ],
)
def test_files_of_other_editors_give_the_same_result(content):
    assert summary(decode(content)) == summary(CLEAN)


@pytest.mark.parametrize(
    ("line", "cause", "blocked"),
    [
        ("conect pdu:1 node=n2 plug=4", "expected 'device", {"n2"}),
        ("connect pdu:3 node=n2", "no valid device 'pdu:3'", {"n2"}),
        ("connect pdu:1 node=n2 password='hunter2", "not closed", {"n2"}),
        ("connect pdu:1 node=n2 plug=1 plug=2", "twice", {"n2"}),
        ("connect pdu:1 plug=4", "needs node=", {"n1", "n2"}),
        ("connect pdu:1 node=n1,n2", "one node", {"n1", "n2"}),
        ("connect pdu:1 node=n2 password= hunter2!", "KEY=VALUE", {"n2"}),
        ("device pdu:1 fence_apc ip=10.0.0.7", "already defined in line 2", {"n1"}),
        ("device other /bin/sh", "followed by an agent", set()),
    ],
)
def test_broken_line_is_reported_and_blocks_the_nodes_it_may_feed(line, cause, blocked):
    config = parse_fence_config(f"{CLEAN}{line}\n")
    problem = str(config.problems[-1])
    assert problem.startswith("ha/fence.cfg, line 7: ")
    assert cause in problem
    assert "hunter2" not in problem
    assert {node for node in ("n1", "n2") if config.blocker(node)} == blocked


@pytest.mark.parametrize("separator", ["\n", "\r", "\u2028", "\0"])
def test_value_cannot_add_a_line_to_the_agents_input(separator):
    with pytest.raises(ValueError, match="line break"):
        parse_options([f"username=a{separator}action=reboot"])


def test_replacing_a_node_keeps_all_other_lines():
    assert replace_node(CLEAN, "n1", "alpha") == CLEAN.replace("node=n1", "node=alpha")
    assert replace_node(CLEAN, "n2", None) == CLEAN.replace("connect pdu:2 node=n2 plug=4\n", "")
