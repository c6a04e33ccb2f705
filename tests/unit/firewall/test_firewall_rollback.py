"""The decision to roll back rules, and the format of the log."""

from datetime import datetime, timedelta, timezone

import pytest

from quorate.firewall.log_format import LoggedPacket, format_line, line_time
from quorate.firewall.rollback import Step, Watch
from tests.support.firewall_packets import ip_packet

WHEN = datetime(2026, 12, 25, 3, 20, tzinfo=timezone(timedelta(hours=1)))


@pytest.mark.parametrize(
    ("is_complete", "expected"),
    [
        (lambda now, is_new: True, "KEEP"),
        (lambda now, is_new: not is_new, "ROLL_BACK RETRY ROLL_BACK REJECT"),
        (lambda now, is_new: not 3 < now < 9, "ROLL_BACK RETRY KEEP"),
        (lambda now, is_new: now < 3, "ROLL_BACK KEEP"),
    ],
    ids=["harmless", "harmful", "peer restarts", "peer fails"],
)
def test_only_rules_that_cause_the_loss_stay_rolled_back(is_complete, expected):
    watch, steps = Watch(window=15, since=0), []
    for now in range(200):
        step = watch.step(now, is_complete=is_complete(now, not watch.is_rolled_back))
        steps += [] if step is Step.WAIT else [step.name]
        if step in (Step.KEEP, Step.REJECT):
            break
    assert steps == expected.split()


def test_log_line_has_the_format_of_proxmox_ve():
    payload = ip_packet("10.0.0.9", "10.0.0.5", "tcp", 40000, 22)
    packet = LoggedPacket(":100:6:tap100i0-IN: policy DROP: ", {"IN": "vmbr0"}, b"\1\2", payload)
    line = format_line(packet, WHEN)
    assert line == (
        "100 6 tap100i0-IN 25/Dec/2026:03:20:00 +0100 policy DROP: IN=vmbr0 MAC=01:02"
        " SRC=10.0.0.9 DST=10.0.0.5 LEN=48 TOS=0x00 PREC=0x00 TTL=64 ID=0"
        " PROTO=TCP SPT=40000 DPT=22 SEQ=1 ACK=0 WINDOW=1000 SYN"
    )
    assert line_time(line) == WHEN.timestamp()


def test_groups_log_belongs_to_the_port_and_truncated_packets_are_logged():
    payload, ports = (
        ip_packet("fd00::9", "fd00::5", "icmpv6", 7),
        {"PHYSIN": "tap100i0", "PHYSOUT": "veth200i1"},
    )
    lines = [
        format_line(LoggedPacket(":port:4:GROUP-web-IN: DROP: ", ports, b"", payload[:length]), WHEN)
        for length in range(len(payload) + 1)
    ]
    assert all(line.startswith("200 4 GROUP-web-IN ") for line in lines)
    assert lines[-1].endswith("HOPLIMIT=255 PROTO=ICMPV6 TYPE=128 CODE=0 ID=7 SEQ=1")
