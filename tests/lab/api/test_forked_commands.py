"""The installed commands use pvedaemon's fork server, and do not depend on it."""

import pytest

from lab import wait_for
from lab.cluster import wait_mounted

WAITER = "systemd-run --quiet --unit waiter --remain-after-exit qm wait 100"


@pytest.fixture(scope="module")
def sh(laboratories):
    with laboratories.lab(nodes=1) as lab:
        node = lab.node("n1")
        wait_mounted(node)
        yield lambda script: node.run(["sh", "-ec", script], timeout=120).stdout.strip()


def test_command_runs_in_the_callers_unit_and_survives_the_server(sh, allow_warnings):
    allow_warnings("unable to connect to pvedaemon")  # the health check calls while it is stopped
    server = wait_for(lambda: sh("pgrep -x pve-commands || true"), timeout=120, what="the fork server")
    assert sh("stat -c '%U %a' /run/pvedaemon/commands.sock") == "root 600"
    sh(f"qm create 100 --kvm 0 --freeze 1 --memory 32; qm start 100; {WAITER}")
    find = f"pgrep -P {server} -f '^qm wait' || true"
    command = wait_for(lambda: sh(find), timeout=60, what="the forked command")
    assert sh(f"cat /proc/{command}/cgroup").endswith("/waiter.service")
    listing = sh("qm list")

    sh("systemctl reload pvedaemon; systemctl stop pvedaemon")
    assert sh("pgrep -x pve-commands || true") == ""
    assert sh("qm list") == listing
    state = "systemctl show --value --property SubState waiter"
    assert sh(state) == "running"
    sh("qm stop 100")
    wait_for(lambda: sh(state) == "exited", timeout=60, what="'qm wait' to succeed")
