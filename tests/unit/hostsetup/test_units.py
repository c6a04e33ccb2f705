"""Rules for the package's systemd units."""

from __future__ import annotations

from pathlib import Path

DEBIAN = Path(__file__).resolve().parents[3] / "debian"


def test_units_that_follow_another_unit_have_no_start_limit():
    """They act in ExecStop, which systemd skips for a unit that it refused to start.

    `systemctl reset-failed pve-cluster` resets only that unit's counter, so it would run without them.
    """
    units = {path.name: path.read_text() for path in DEBIAN.glob("*.service")}
    followers = [name for name, text in units.items() if "\nPartOf=" in text]
    assert "pve-ha-pause.service" in followers
    assert [name for name in followers if "\nStartLimitIntervalSec=0\n" not in units[name]] == []
