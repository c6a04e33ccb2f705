"""The checks of affinity rules, derived rules, and the conversion of groups."""

from dataclasses import replace

import pytest

from quorate.config.availability.ha_model import Group, HaConfig, NodeRule, Resource, ResourceRule
from quorate.ha.engine.placement.rules import apply_groups, check_rules, compile_rules


def sids(numbers):
    return tuple(f"vm:{number}" for number in numbers)


def on(name, numbers, **nodes):
    return NodeRule(name=name, resources=sids(numbers), nodes=nodes)


def together(name, numbers):
    return ResourceRule(name=name, resources=sids(numbers), affinity="positive")


def apart(name, numbers):
    return ResourceRule(name=name, resources=sids(numbers), affinity="negative")


TWICE = "resource 'vm:2' is already used in another node affinity rule"
SHARED = "rule shares two or more resources with a {} resource affinity rule"
OTHER_RULE = (
    "at least one resource is in a positive resource affinity rule and there are other resources in at least "
    "one other node affinity rule already"
)


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ([on("x", "12", a=0), on("y", "23", b=0)], {"x": TWICE, "y": TWICE}),
        ([on("x", "12", a=0), replace(on("y", "23", b=0), disable=True)], {}),
        ([together("x", "11")], {"x": "rule is ineffective as there are less than two resources"}),
        ([apart("x", "1234"), apart("y", "567")], {"x": "rule defines more resources than available nodes"}),
        (
            [together("x", "12"), together("y", "23"), apart("z", "13")],
            {"x": SHARED.format("negative"), "y": SHARED.format("negative"), "z": SHARED.format("positive")},
        ),
        (
            [apart("x", "12"), on("y", "1", a=1, b=2)],
            {
                "x": "resources are in node affinity rules with multiple priorities",
                "y": "resources are in a resource affinity rule and cannot be in a node affinity rule with "
                "multiple priorities",
            },
        ),
        (
            [together("x", "12"), on("y", "1", a=0), on("z", "2", a=0)],
            {"x": "resources are in multiple node affinity rules", "y": OTHER_RULE, "z": OTHER_RULE},
        ),
        (
            [apart("x", "123"), on("y", "12", a=0)],
            {
                "x": "two or more resources are restricted to less nodes than available to the resources",
                "y": "at least one resource is in a negative resource affinity rule and this rule would "
                "restrict these to less nodes than available to the resources",
            },
        ),
        ([apart("x", "123"), on("y", "12", a=0, b=0)], {}),
    ],
)
def test_checks_report_the_original_texts(rules, expected):
    assert sorted((problem.rule, problem.text) for problem in check_rules(rules, "abc")) == sorted(
        expected.items()
    )


def test_dropped_rules_leave_the_others_in_effect():
    constraints = compile_rules([apart("x", "1234"), apart("y", "12")], "abc")
    assert constraints.opponents("vm:1") == sids("2")
    assert [str(problem) for problem in constraints.problems] == [
        "Drop rule 'x', because rule defines more resources than available nodes."
    ]


@pytest.mark.parametrize(("separate_sets", "opponents"), [(True, "34"), (False, "3")])
def test_separation_extends_to_partners(separate_sets, opponents):
    rules = [together("x", "12"), together("y", "34"), apart("z", "13")]
    constraints = compile_rules(rules, "abc", separate_sets=separate_sets)
    assert constraints.opponents("vm:1") == sids("34")
    assert constraints.opponents("vm:2") == sids(opponents)


@pytest.mark.parametrize(("merge_sets", "partners"), [(True, "1389"), (False, "8")])
def test_overlapping_positive_rules_form_one_set(merge_sets, partners):
    rules = [together("x", "19"), together("y", "28"), together("z", "389")]
    assert compile_rules(rules, "abc", merge_sets=merge_sets).partners("vm:2") == sids(partners)


def test_node_rule_of_one_partner_holds_for_all():
    constraints = compile_rules([together("x", "12"), replace(on("y", "1", a=0), strict=True)], "abc")
    assert [constraints.permits("vm:2", node) for node in "ab"] == [True, False]


def test_groups_in_use_become_rules_also_after_an_interrupted_conversion():
    config = HaConfig(
        resources={"vm:1": Resource(group="g"), "vm:2": Resource(group="missing", failback=False)},
        groups=(Group(name="g", nodes={"a": 1}, restricted=True, nofailback=True), Group(name="h", nodes={})),
    )
    converted = apply_groups(config)
    rule = replace(on("ha-group-g", "1", a=1), strict=True, comment="Generated from HA group 'g'.")
    assert converted == HaConfig(resources=dict.fromkeys(sids("12"), Resource(failback=False)), rules=(rule,))
    assert apply_groups(replace(config, rules=(rule,))) == converted
