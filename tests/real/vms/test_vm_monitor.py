"""The monitor of a real QEMU that is busy, and a real guest agent that answers late."""

from __future__ import annotations

import os
import signal
import socket
import threading

import pytest

from lab.waiting import wait_for
from quorate.guests.qemu.qmp.monitor import Monitor, MonitorError, MonitorTimeoutError, ask, state_of
from quorate.guests.qemu.run.launch import launch
from tests.support.guests.qemu_host import CONF, VMID, host as host, pytestmark as pytestmark
from tests.support.guests.stalled_qemu import stalled

IDLE = {**CONF, "freeze": "1"}


def test_busy_monitor_is_waited_for(host):
    with stalled(host, launch(host, VMID, IDLE), wake_after=0.3):
        assert state_of(host.settings, VMID) == "prelaunch"


def test_busy_monitor_times_out_but_dead_monitor_fails(host):
    pid = launch(host, VMID, IDLE)
    with (
        stalled(host, pid),
        pytest.raises(MonitorTimeoutError, match="got timeout"),
        Monitor(host.settings, VMID, connect_seconds=0.2),
    ):
        pass
    os.kill(pid, signal.SIGKILL)

    def refused():
        with pytest.raises(MonitorError) as error:
            state_of(host.settings, VMID)
        assert not isinstance(error.value, MonitorTimeoutError)
        return "Connection refused" in str(error.value)

    wait_for(refused, what="QEMU to exit", timeout=30)


def test_late_response_to_previous_client_is_dropped(host):
    """QEMU sends the response to a slow command to whichever client is connected by then."""
    launch(host, VMID, IDLE)
    disk = {"driver": "nbd", "node-name": "slow", "server": {"type": "unix", "path": "/run/slow"}}
    with socket.socket(socket.AF_UNIX) as silent_server:
        silent_server.bind("/run/slow")
        silent_server.listen()
        with Monitor(host.settings, VMID) as monitor, pytest.raises(MonitorTimeoutError):
            monitor.execute("blockdev-add", disk, seconds=0.1)
        hang_up = threading.Timer(0.5, silent_server.accept()[0].close)
        hang_up.start()
        assert ask(host.settings, VMID, "query-name") == {"name": "web"}
        hang_up.join()


def test_out_of_band_command_overtakes_a_hanging_command(host):
    launch(host, VMID, IDLE)
    disk = {"driver": "nbd", "node-name": "slow", "server": {"type": "unix", "path": "/run/slow"}}
    with Monitor(host.settings, VMID) as monitor:
        with socket.socket(socket.AF_UNIX) as silent_server:
            silent_server.bind("/run/slow")
            silent_server.listen()
            with pytest.raises(MonitorTimeoutError):
                monitor.execute("blockdev-add", disk, seconds=0.1)
            assert {"type": "chardev", "id": "qmp"} in monitor.execute("query-yank", oob=True)
        assert monitor.execute("query-name") == {"name": "web"}


def test_waiting_for_an_event_ends_with_the_event_or_the_timeout(host):
    launch(host, VMID, IDLE)
    with Monitor(host.settings, VMID) as monitor:
        monitor.wait_for_event(0.05)
        monitor.execute("cont")
        monitor.wait_for_event(24 * 3600)
        assert monitor.execute("stop") == {}
