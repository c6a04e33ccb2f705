"""Released programs stay installed, and released modules still run with ``python -m``."""

import json
import subprocess
import sys
import tomllib
from importlib.util import find_spec
from pathlib import Path

import pytest

import quorate
from quorate import released
from tests.unit.released.record import MAIN_BLOCK
from tests.unit.released.releases import RELEASES

ROOT = Path(__file__).parents[3]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]

_PROGRAMS = """
create_pmxcfs_db pmxcfs pmxcfs-backup pmxcfs-check pvecm pvedaemon pvenode pveproxy pvereport pvesh pvesm
pvestatd pveum pveupdate pveversion qm qmeventd quorate-setup ha-manager pct pve-firewall pve-ha-crm
pve-ha-lrm pve-ha-simulator pveam pveceph pvescheduler pvesr qmrestore vma vzdump watchdog-mux pve-health
"""
PROGRAMS = _PROGRAMS.split()
_RECORDS = [(directory / "runnable.txt").read_text().split() for directory in [*RELEASES.values()][2:]]
RUNNABLE = sorted({"quorate.api.openapi"}.union(*_RECORDS))
"""The records include the targets of the first two releases, except for the one that had moved."""


def test_released_programs_are_installed():
    assert set(PROGRAMS) <= PROJECT["scripts"].keys()


@pytest.mark.filterwarnings("ignore::DeprecationWarning")  # finding a module imports its old package
@pytest.mark.parametrize("module", RUNNABLE)
def test_released_module_has_a_main_block(module):
    """Most of them start a daemon or change the host, so they are not run here."""
    assert find_spec(module).submodule_search_locations is None
    source = Path(find_spec(released.MODULES.get(module, module)).origin).read_text()
    assert MAIN_BLOCK in source


def test_openapi_module_runs_under_its_old_name():
    argv = [sys.executable, "-m", "quorate.api.openapi"]
    result = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=120)
    assert (result.returncode, result.stderr) == (0, "")
    assert "/version" in json.loads(result.stdout)["paths"]


def test_version_is_the_same_everywhere():
    web = [json.loads((ROOT / "web" / name).read_text()) for name in ("package.json", "package-lock.json")]
    assert {PROJECT["version"], *(package["version"] for package in web)} == {quorate.__version__}
