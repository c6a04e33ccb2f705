"""Run Ansible playbooks against a lab node."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from lab.collection import COLLECTIONS
from tests.lab.cluster.support_network import outside

SECONDS = 300


@pytest.fixture
def play(lab, login, tmp_path):
    """Run a playbook of the given tasks; it must succeed."""

    def run(*steps):
        book = {"hosts": "localhost", "connection": "local", "gather_facts": False}
        book["vars"] = {"ansible_python_interpreter": sys.executable}
        book["module_defaults"] = {"group/community.proxmox.proxmox": login}
        book["tasks"] = [task for step in steps for task in step]
        (tmp_path / "play.json").write_text(json.dumps([book]))
        argv = [Path(sys.executable).with_name("ansible-playbook"), "-i", "localhost,", "play.json"]
        env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "LC_ALL": "C.UTF-8"}
        env |= {"ANSIBLE_COLLECTIONS_PATH": str(COLLECTIONS), "ANSIBLE_NO_TARGET_SYSLOG": "1"}
        env["ANSIBLE_PIPELINING"] = "1"

        def call():
            result = subprocess.run(
                argv,
                cwd=tmp_path,
                env=env,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                check=False,
            )
            assert result.returncode == 0, result.stdout[-3000:] + result.stderr[-1000:]

        outside(lab, call)

    return run


def task(module, condition, arguments):
    timeout = {} if module in ("nic", "vm_info") else {"timeout": SECONDS}
    return {
        "name": f"{module} {arguments}: {condition}",
        f"community.proxmox.proxmox_{module}": {**timeout, **arguments},
        "register": "result",
        "failed_when": f"result.failed | default(false) or not ({condition})",
    }
