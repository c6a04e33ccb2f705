"""Damages each line of valid firewall files as people do. No packet may pass that was blocked before."""

import random
import re
from itertools import product

import pytest

from quorate.config.fw.firewall import format_firewall, parse_firewall
from quorate.config.fw.model import Level
from quorate.firewall import environment
from quorate.firewall.compiler.guest_port import GuestPort
from quorate.firewall.plan import Planner, Texts
from quorate.firewall.report import Question, ask
from tests.support.firewall_node import ENABLED, SETUP, FirewallNode
from tests.support.seeds import seed_of_run

PORT = GuestPort.parse("tap100i0", SETUP["vm"]["100"]["net0"])
ADMIN, BLACKLISTED, BLOCKED, OTHER, OWN = "192.0.2.5", "203.0.113.66", "203.0.113.7", "192.0.2.9", "10.0.0.5"
SECTIONS = {
    "cluster": [
        f"{ENABLED}policy_out: DROP\n",
        f"[ALIASES]\nscanner {BLOCKED}\n",
        f"[IPSET management]\n{ADMIN}\n",
        f"[IPSET blacklist] # abuse\n{BLACKLISTED}\n",
        "[group block]\nIN DROP -source scanner\nFORWARD DROP -source scanner\n",
        "[group unused]\nIN ACCEPT\n",
        "[RULES]\nIN ACCEPT -p tcp -dport 1\nGROUP block\nIN ACCEPT -p tcp -dport 80\n",
    ],
    "host": [
        "[OPTIONS]\nndp: 0\n",
        f"[RULES]\nIN HTTP(DROP) -source {ADMIN}\nFORWARD DROP -source {ADMIN}\n",
    ],
    "guest": [
        f"{ENABLED}policy_out: DROP\nipfilter: 0\nlayer2_protocols: ARP\n",
        f"[ALIASES]\nadmin {ADMIN}\n",
        f"[IPSET ipfilter-net0]\n{OWN}\n",
        "[IPSET friends]\n192.0.2.0/24\n!admin\n",
        "[RULES]\nGROUP block\nIN HTTP(ACCEPT)\nIN SSH(ACCEPT) -source +friends\nOUT HTTP(ACCEPT)\n",
    ],
}
WAYS = [
    *product(["outside"], ["host", "vm100"], [ADMIN, BLACKLISTED, BLOCKED, OTHER, OWN]),
    *product(["vmbr0/eth0"], ["vmbr1/eth1"], [ADMIN, BLOCKED]),
    *product(["vm100"], ["outside"], [OWN, OTHER]),
    ("host", "outside", "10.1.1.1"),
]
NO_STRICT_MEANING = {("cluster", "[OPTIONS]"), ("cluster", "enable: 1"), ("cluster", BLACKLISTED)}
"""Without a valid version, a firewall that was never enabled stays off, and an invalid address is unknown."""


class Firewall:
    def __init__(self, root):
        self.host = FirewallNode(root).host
        self.planner, self.facts = Planner(self.host), environment.collect(self.host)

    def plan(self, cluster, host="", guest=""):
        return self.planner.plan(Texts(cluster, host, (PORT,), {100: guest}), self.facts)

    def accepted(self, plan):
        def action(sender, receiver, source, port):
            question = Question(sender=sender, receiver=receiver, source=source, dport=port)
            return ask(self.host, question, plan).outcome.action

        return {(*way, port) for way in WAYS for port in (22, 80) if action(*way, port) == "ACCEPT"}


def damaged(line, rng):
    """Yield variants of a line. A typo in the name that a header defines is no fault, so those are spared."""
    yield from (f"\n{line}\n", f"{line}\n{line}", line.replace(" ", "\xa0"), f"\u200b{line}")
    is_header = line.startswith("[")
    if is_header:
        yield from (line[1:], line.replace("]", ""), line.replace("]", "}"), line.replace("]", "\xa0]"))
        yield from (line.replace("[", "{"), line.replace(" ", "", 1))
    yield from (f"{line[: option.start()]}\n{line[option.start() :]}" for option in re.finditer(" -", line))
    for word in list(re.finditer(r"[^\s!]+", line))[: 1 if is_header else None]:
        at = rng.randrange(*word.span())
        yield line[:at] + rng.choice("qxz") + line[at + 1 :]
        yield line[:at] + "\xa0" + line[at:]
        if not word[0][0].isdigit():  # that would be another valid number
            yield line[:at] + line[at + 1 :]


@pytest.mark.parametrize("has_valid_version", [True, False])
@pytest.mark.parametrize("name", SECTIONS)
def test_damaged_line_changes_nothing_or_is_reported_and_opens_nothing(tmp_path, name, has_valid_version):
    rng, firewall = random.Random(seed_of_run(1)), Firewall(tmp_path)
    files = {key: "".join(rng.sample(sections, len(sections))) for key, sections in SECTIONS.items()}
    valid = firewall.plan(**files)
    expected = firewall.accepted(valid)
    assert not [finding for finding in valid.findings if finding.is_error]
    assert 0 < len(expected) < len(WAYS)
    if has_valid_version:
        valid.remember_safe_texts()

    def options(plan):
        return [file.options for file in (plan.cluster, plan.host, *plan.guests.values())]

    lines = files[name].splitlines()
    for index, line in enumerate(lines):
        variants = [(variant, 1) for variant in damaged(line, rng)]
        if line.startswith(("IN", "OUT", "FORWARD", "GROUP")):  # a lost line break
            variants += [(blank.join(lines[index : index + 2]), 2) for blank in ("", " ")]
        for variant, count in variants:
            text = "\n".join([*lines[:index], variant, *lines[index + count :]])
            plan = firewall.plan(**files | {name: text})
            accepted = firewall.accepted(plan)
            if not any(finding.is_error and finding.line for finding in plan.findings):
                assert (accepted, options(plan)) == (expected, options(valid)), variant
            if has_valid_version:
                assert options(plan) == options(valid), variant
            if has_valid_version or (name, line) not in NO_STRICT_MEANING:
                assert accepted - expected == set(), variant


@pytest.mark.parametrize("has_valid_version", [True, False])
@pytest.mark.parametrize("line", ["output_policy: DROP", "outgoing reject", "default: DROP # all"])
def test_policy_under_an_unknown_name_opens_nothing(tmp_path, line, has_valid_version):
    firewall, files = Firewall(tmp_path), {key: "".join(sections) for key, sections in SECTIONS.items()}
    valid = firewall.plan(**files)
    if has_valid_version:
        valid.remember_safe_texts()
    plan = firewall.plan(**files | {"guest": files["guest"].replace("policy_out: DROP", line)})
    assert firewall.accepted(plan) <= firewall.accepted(valid)


@pytest.mark.parametrize("name", SECTIONS)
def test_duplicate_section_opens_nothing(tmp_path, name):
    firewall, files = Firewall(tmp_path), {key: "".join(sections) for key, sections in SECTIONS.items()}
    expected = firewall.accepted(firewall.plan(**files))
    for section in SECTIONS[name]:
        for copy in (section, section.partition("\n")[0]):
            plan = firewall.plan(**files | {name: files[name] + copy})
            accepted = firewall.accepted(plan)
            assert accepted == expected or (accepted < expected and plan.findings), copy


@pytest.mark.parametrize("before", SECTIONS["cluster"][:3], ids=["options", "aliases", "ipset"])
@pytest.mark.parametrize(
    "header", ["[IPSET blacklist", "[IPST blacklist]", "[IPSET\xa0blacklist]", "IPSET blacklist"]
)
def test_lines_after_a_faulty_header_belong_to_no_earlier_section(tmp_path, before, header):
    firewall = Firewall(tmp_path)
    text = f"{ENABLED}[RULES]\nIN HTTP(ACCEPT)\n{before}{header}\n{BLACKLISTED}\n"
    expected = firewall.accepted(firewall.plan(text.replace(header, "[IPSET blacklist]")))
    for version in (text, format_firewall(parse_firewall(text, Level.CLUSTER))):
        plan = firewall.plan(version)
        assert "invalid section header" in plan.findings[0].message
        assert not plan.cluster.is_safe
        assert firewall.accepted(plan) == expected


@pytest.mark.parametrize("before", ["", *SECTIONS["cluster"][:2]])
def test_addresses_that_lost_their_header_make_the_file_unsafe(before):
    assert not parse_firewall(f"{before}{BLACKLISTED}\n", Level.CLUSTER).is_safe


@pytest.mark.parametrize(
    "text",
    [
        "[RULES]\nIN ACCEPT -source [fd00::1]\nIN DROP # [x]\n#[RULES]\n|GROUP nosuch\n",
        "[ALIASES]\nipset fd00::\nrules 10.0.0.1\n[IPSET some]\nrules\n",
        "[OPTIONS]\nfoo: 2\nlog_level_in: loud\n",
    ],
)
def test_harmless_lines_leave_the_file_safe(text):
    assert parse_firewall(text, Level.GUEST).is_safe
