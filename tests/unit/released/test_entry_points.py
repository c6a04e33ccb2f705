"""Released programs stay installed."""

import json
import tomllib
from pathlib import Path

import quorate

ROOT = Path(__file__).parents[3]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]

_PROGRAMS = """
create_pmxcfs_db pmxcfs pmxcfs-backup pmxcfs-check pvecm pvedaemon pvenode pveproxy pvereport pvesh pvesm
pvestatd pveum pveupdate pveversion qm qmeventd quorate-setup ha-manager pct pve-firewall pve-ha-crm
pve-ha-lrm pve-ha-simulator pveam pveceph pvescheduler pvesr qmrestore vma vzdump watchdog-mux pve-health
"""
PROGRAMS = _PROGRAMS.split()


def test_released_programs_are_installed():
    assert set(PROGRAMS) <= PROJECT["scripts"].keys()


def test_version_is_the_same_everywhere():
    web = [json.loads((ROOT / "web" / name).read_text()) for name in ("package.json", "package-lock.json")]
    assert {PROJECT["version"], *(package["version"] for package in web)} == {quorate.__version__}
