"""A guest survives the loss of its site, never runs at both, and returns by differences (G33)."""

from __future__ import annotations

import pytest

from lab import wait_for
from lab.cluster import wait_writable
from lab.guests.checking_vm import install
from tests.lab.firewall.support_firewall import close, is_loaded, probe
from tests.lab.sites.support_sites import DISK, SiteVM, is_running, pair, sh, status, wait_status


@pytest.fixture(scope="module")
def lab(laboratories):
    """Both firewalls drop all that they do not allow by themselves, in both directions."""
    with laboratories.lab(nodes=2) as lab:
        for node in lab.nodes:
            wait_writable(node)
            close(node)
        pair(*lab.nodes)
        yield lab


def test_guest_is_taken_over_never_runs_twice_and_returns_without_loss(lab, allow_warnings):
    home, away = lab.nodes
    vm = SiteVM(lab.nodes, 100)
    vm.boot(home, DISK, f"{DISK},format=qcow2", onboot=1)
    assert "stay behind: args" in vm.protect(home, away)
    assert "belongs to site 'home'" in sh(away, "qm start 100 --skiplock 1", fails=True)
    assert "onboot" not in vm.config(away)
    vm.wait_until_sent(away, sent := vm.acknowledged())
    wait_status(home, 100, "a recovery point", lambda row: row["state"] == "ok" and row["peer-points"])

    vm.wait_for_progress(home)
    home.power_cut()
    assert "ago), without any later write" in sh(away, "pvesr site takeover 100 --force")
    assert vm.verify(away) > sent
    assert vm.reports(away)[0].step > sent

    lab.cut(home.name)
    allow_warnings("startall|qmstart|is not started, because site")
    home.power_on()
    install(home)
    vm.forget_reports()
    assert "may have taken it over" in sh(home, "qm start 100 --skiplock 1", fails=True)
    lab.heal()
    wait_status(
        home, 100, "deposed", lambda row: row["role"] == "deposed" and "standby" in vm.config(home).values()
    )
    assert not vm.reports(home)
    assert "has not sent guest 100 back" in sh(home, "pvesr site takeover 100", fails=True)

    sh(away, "ha-manager protect 100 --site home")
    assert "vm-100-lost-" in sh(home, "pvesr lost")
    acknowledged = vm.move(away, home)
    vm.verify(home)
    assert vm.reports(home)[0].step > acknowledged
    assert (is_running(away, 100), vm.config(home)["onboot"]) == (False, "1")
    vm.wait_until_sent(away, vm.acknowledged())
    assert "lost" not in sh(away, "pvesm list local")
    assert status(away, 100)["points"]

    allow_warnings("stopping guest 100, which the other site has taken over")
    lab.cut(home.name)
    sh(away, "pvesr site takeover 100 --force")
    lab.heal()
    wait_for(lambda: not is_running(home, 100), timeout=60, what="the deposed guest to stop")
    assert is_running(away, 100)
    assert (is_loaded(home), is_loaded(away), probe(home, away)) == (True, True, "DROP")
