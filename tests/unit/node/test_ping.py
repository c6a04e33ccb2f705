"""Round trips to this host itself."""

from __future__ import annotations

import os

import pytest

from quorate.node.net.ping import Echoes, Target, ping

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@needs_root
def test_every_answer_is_counted_for_its_target() -> None:
    targets = [Target("127.0.0.1"), Target("127.0.0.2", "127.0.0.1"), Target("::1")]
    found = ping(targets, count=3, interval=0.001)
    for target in targets:
        echoes = found[target]
        assert (echoes.sent, echoes.lost, echoes.error) == (3, 0, ""), target
        assert echoes.average is not None
        assert 0 < echoes.average < 1


@needs_root
def test_what_is_too_large_is_not_sent_in_parts() -> None:
    (echoes,) = ping([Target("127.0.0.1")], count=1, size=70_000, wait=0).values()
    assert (echoes.lost, echoes.average, echoes.error) == (1, None, "Message too long")


@needs_root
def test_a_source_that_this_host_does_not_have() -> None:
    (echoes,) = ping([Target("127.0.0.1", "192.0.2.1")], count=1, wait=0).values()
    assert (echoes.sent, echoes.error) == (0, "Cannot assign requested address")


def test_jitter_is_the_mean_step() -> None:
    assert Echoes(4, [1.0, 3.0, 2.0]).jitter == 1.5
    assert Echoes(1, [1.0]).jitter is None
