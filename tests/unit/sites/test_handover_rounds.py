"""When the runs before a move count as having caught up with the guest's writes."""

from itertools import count
from types import SimpleNamespace

import pytest

from quorate.sites import handover


@pytest.mark.parametrize(
    ("seconds", "written", "has_caught_up"), [(1, 1 << 30, True), (8, 0, True), (8, 1 << 30, False)]
)
def test_only_a_slow_run_with_data_means_that_the_guest_writes_too_fast(
    monkeypatch, seconds, written, has_caught_up
):
    host = SimpleNamespace(clock=SimpleNamespace(monotonic=count(0, seconds).__next__))
    guest = SimpleNamespace(vmid=100, config=SimpleNamespace(host=host), is_stopped=lambda: False)
    monkeypatch.setattr(handover, "send_patiently", lambda *_: SimpleNamespace(written=written))
    assert handover._catch_up(guest, None, None) is has_caught_up
