"""The codecs of ``manager_status`` and ``lrm_status``."""

import json

import pytest

from quorate.config.availability.ha_state import (
    MAX_FILE_SIZE,
    ManagerStatus,
    Service,
    dump_agent_status,
    dump_manager_status,
    parse_agent_status,
    parse_manager_status,
)

SERVICE = {
    "state": "migrate", "node": "a", "uid": "u", "target": "b", "timeout": 5, "cmd": ["stop", "0"],
    "failed_nodes": ["c"], "maintenance_node": "a", "running": 1, "reason": "why", "until": 9,
    "unprotected": 1, "future": [1],
}  # fmt: skip
MANAGER = {
    "master_node": "a", "timestamp": 1, "node_status": {"a": "online"}, "service_status": {"vm:100": SERVICE},
    "node_request": {"a": {"maintenance": 1}}, "disarm": {"mode": "ignore", "state": "disarmed"},
    "node_reasons": {"a": "why"}, "applied": ["arm-ha"], "future": {"x": 1},
    "commands": [{"serial": 1, "line": "arm-ha", "time": 1, "outcome": "ignored", "reason": "why"}],
}  # fmt: skip
AGENT = {
    "state": "active", "mode": "restart", "timestamp": 1, "protocol": 1, "accepted": ["u"],
    "results": {"v": {"sid": "vm:100", "state": "started", "exit_code": 1, "message": "why"}},
    "waiting": {"u": "why"}, "unavailable": "why", "guests_stopped": 1, "future": 1,
}  # fmt: skip
CODECS = [
    (MANAGER, parse_manager_status, dump_manager_status),
    (AGENT, parse_agent_status, dump_agent_status),
]


def corruptions(value):
    """Yield copies of a JSON value in which one part has been replaced."""
    yield from (None, True, -1, 1.5, float("nan"), float("inf"), 10**30, "", "x", [], [[]], {}, {"x": {}})
    if isinstance(value, dict):
        yield from ({**value, key: bad} for key in value for bad in corruptions(value[key]))
    elif isinstance(value, list):
        yield from ([bad, *value[1:]] for bad in corruptions(value[0]))


@pytest.mark.parametrize(("content", "parse", "dump"), CODECS)
def test_all_keys_survive_including_unknown_ones(content, parse, dump):
    assert json.loads(dump(parse(json.dumps(content).encode()))) == content


@pytest.mark.parametrize(("content", "parse", "dump"), CODECS)
def test_values_of_the_wrong_type_leave_a_usable_status(content, parse, dump):
    for corrupted in corruptions(content):
        if isinstance(corrupted, dict):
            data = dump(parse(json.dumps(corrupted).encode()))
            assert json.loads(dump(parse(data))).keys() == json.loads(data).keys()


@pytest.mark.parametrize("parse", [parse_manager_status, parse_agent_status])
@pytest.mark.parametrize("data", [b"{", b"[]", b"\xff", b"[" * 100_000], ids=lambda data: ascii(data[:3]))
def test_file_that_is_no_json_object_is_an_error(parse, data):
    with pytest.raises(ValueError, match="JSON"):
        parse(data)


def test_numbers_that_the_original_writes_as_text_are_read():
    entry = {"state": "request_stop", "node": "a", "uid": "u", "timeout": "60", "cmd": ["stop", 0]}
    service = parse_manager_status(json.dumps({"service_status": {"vm:100": entry}}).encode()).service_status
    assert (service["vm:100"].timeout, service["vm:100"].cmd) == (60, ("stop", "0"))


def test_copy_is_equal_and_independent():
    status = parse_manager_status(json.dumps(MANAGER).encode())
    copy = status.copy()
    assert copy == status
    status.service_status["vm:100"].failed_nodes.clear()
    status.node_request["a"].clear()
    status.disarm.state = "disarming"
    assert json.loads(dump_manager_status(copy)) == MANAGER


def test_reasons_are_dropped_before_the_file_gets_too_large():
    service = Service(state="recovery", node="node1", uid="u" * 22, reason="r" * 200, unprotected=True)
    data = dump_manager_status(ManagerStatus(service_status={f"vm:{n}": service for n in range(5000)}))
    assert len(data) <= MAX_FILE_SIZE
    assert parse_manager_status(data).service_status["vm:1"] == Service(
        state="recovery", node="node1", uid="u" * 22, unprotected=True
    )
