"""The recorded behaviour of Proxmox VE's firewall: rules, options, files, macros and verdicts."""

import pytest

from quorate.api.operations.firewall.ipsets import describe_entry
from quorate.api.operations.firewall.rules import describe_rule
from quorate.config.fw.firewall import format_firewall, parse_firewall, parse_option
from quorate.config.fw.macros import MACROS
from quorate.config.fw.model import ICMP, ICMPV6, Level
from quorate.config.fw.values import parse_icmp_type, parse_ports, parse_protocol
from tests.support.firewall_node import SETUP, VECTORS, FirewallNode


def content(file):
    result = {
        "options": file.options,
        "aliases": {
            key: {"name": alias.name, "cidr": alias.cidr, "ipversion": alias.network.version}
            | ({"comment": alias.comment} if alias.comment else {})
            for key, alias in file.aliases.items()
        },
        "ipset": {name: list(map(describe_entry, ipset.entries)) for name, ipset in file.ipsets.items()},
        "ipset_comments": {name: ipset.comment for name, ipset in file.ipsets.items() if ipset.comment},
        "rules": list(map(describe_rule, file.rules.rules)),
    }
    if file.level is Level.CLUSTER:
        result["groups"] = {name: list(map(describe_rule, g.rules)) for name, g in file.groups.items()}
        result["group_comments"] = {name: g.comment for name, g in file.groups.items() if g.comment}
    return result


@pytest.mark.parametrize("vector", VECTORS["fw_rule"], ids=lambda vector: vector["line"])
def test_rule(vector):
    env, line = vector["env"], vector["line"]
    if env in ("cluster", "group"):
        header = "[RULES]" if env == "cluster" else "[group own]"
        file = parse_firewall(f"{SETUP['rule_base']}{header}\n{line}\n", Level.CLUSTER)
    else:
        cluster = parse_firewall(SETUP["rule_base"], Level.CLUSTER)
        file = parse_firewall(f"[RULES]\n{line}\n", Level.HOST if env == "host" else Level.GUEST, cluster)
    rules = file.groups["own"].rules if env == "group" else file.rules.rules
    if "error" in vector:
        assert (rules, [problem.cause for problem in file.problems]) == ([], [vector["error"]])
    else:
        assert list(map(describe_rule, rules)) == [vector["rule"]]


@pytest.mark.parametrize("vector", VECTORS["fw_option"], ids=lambda vector: vector["line"])
def test_option(vector):
    if "error" in vector:
        with pytest.raises(ValueError, match=f"^{vector['error']}$"):
            parse_option(vector["line"], Level(vector["env"]))
    else:
        assert parse_option(vector["line"], Level(vector["env"])) == (vector["key"], vector["value"])


@pytest.mark.parametrize("vector", VECTORS["fw_file"], ids=lambda vector: vector["note"])
def test_file(vector):
    cluster = file = parse_firewall(vector["cluster"], Level.CLUSTER)
    if "guest" in vector:
        file = parse_firewall(vector["guest"], Level.GUEST, cluster)
    assert content(file) == vector["result"]
    faulty_entries = {entry.line for ipset in file.ipsets.values() for entry in ipset.entries if entry.error}
    warnings = [f"(line {p.line}): {p.cause}" for p in file.problems if p.line not in faulty_entries]
    assert warnings == vector.get("warnings_dev", vector.get("warnings", []))

    written = format_firewall(file)
    again = parse_firewall(written, file.level, cluster)
    assert format_firewall(again) == written
    assert sorted(p.cause for p in again.problems) == sorted(p.cause for p in file.problems)


@pytest.mark.parametrize("vector", VECTORS["fw_packet"], ids=lambda vector: vector["note"])
def test_packets(vector, tmp_path):
    node = FirewallNode(tmp_path)
    node.write("firewall/cluster.fw", vector["cluster"])
    node.write("nodes/n1/host.fw", vector.get("host", ""))
    for vmid, text in vector.get("guests", {}).items():
        node.write(f"firewall/{vmid}.fw", text)
    for packet in vector["packets"]:
        given = {key: packet.get(key) for key in ("source", "dest", "dport")}
        verdict = node.verdict(packet["from"], packet["to"], protocol=packet.get("proto", "tcp"), **given)
        assert verdict == packet.get("verdict_dev", packet["verdict"]), packet


def test_macros():
    assert MACROS.keys() == VECTORS["fw_macros"].keys()
    for name, macro in VECTORS["fw_macros"].items():
        expected = set()
        for proto, sport, dport in macro["rules"] + macro.get("rules6", []):
            number = parse_protocol(proto)
            if number in (ICMP, ICMPV6):
                expected.add((number, (), (), *parse_icmp_type(dport, number)))
            else:
                expected.add((number, *(parse_ports(p) if p else () for p in (sport, dport)), None, None))
        (rule,) = parse_firewall(f"[RULES]\nIN {name.upper()}(ACCEPT)", Level.CLUSTER).rules.rules
        assert (set(rule.services), rule.errors) == (expected, {}), name
        has_ipv4 = rule.ipversion != 6 and any(service.protocol != ICMPV6 for service in rule.services)
        assert has_ipv4 != macro.get("only6", False), name
