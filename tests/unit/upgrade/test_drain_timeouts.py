"""How long a drain waits for a guest's shutdown, on each of its three paths."""

from unittest.mock import Mock

import pytest

from quorate.drain import mover
from quorate.guests.core.startup import LocalGuest, Startup
from quorate.guests.migration import shutdown_policy

pytestmark = pytest.mark.parametrize(("down", "timeout"), [(None, 180), (0, 180), (7, 7)])


@pytest.fixture
def guest(monkeypatch, down):
    guest = LocalGuest(vmid=100, kind="lxc", startup=Startup(down=down))
    for module in (mover, shutdown_policy):
        monkeypatch.setattr(module, "local_guests", lambda *_: [guest])
    monkeypatch.setattr(mover, "HaStore", Mock())
    return guest


def test_timeout_of_an_unmovable_guest(monkeypatch, guest, timeout):
    monkeypatch.setattr(mover, "run_action", run_action := Mock())
    mover.Mover(Mock(), lambda: False).shut_down([guest.vmid])
    assert run_action.call_args.args[-1](guest) == {"timeout": timeout}


def test_timeout_of_a_container_on_an_older_node(monkeypatch, guest, timeout):
    monkeypatch.setattr(mover.Mover, "_pct", pct := Mock(return_value="status: running"))
    mover.Mover(Mock(), lambda: False).fetch_container("n2", guest.vmid)
    pct.assert_any_call("n2", "shutdown", guest.vmid, "--timeout", str(timeout))


def test_timeout_of_a_migrating_container(monkeypatch, guest, timeout):
    monkeypatch.setattr(shutdown_policy, "read_drains", lambda *_: {})
    monkeypatch.setattr(shutdown_policy, "is_spared", lambda *_: True)
    assert shutdown_policy.prepare_shutdown(Mock(), guest.vmid, Mock(timeout=None), 180) == timeout
