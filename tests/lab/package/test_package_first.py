"""The Debian package on one host that has everything it needs: from `apt install` to a cluster, and back."""

from __future__ import annotations

import pytest

from lab.building.package import ensure_package
from lab.cluster import create, wait_api
from lab.roots.base import ensure_base
from lab.roots.plain import ensure_archive
from lab.roots.releases import node_suite, own_suite
from tests.lab.conftest import Laboratories
from tests.lab.package.support_package import SEEN, apt, page

pytestmark = pytest.mark.timeout(1200)  # it may have to build the package

ARCHIVES = "/srv/archives"


def test_an_installed_host_makes_a_cluster(laboratories: Laboratories) -> None:
    package = ensure_package()
    seen = {str(package.parent): SEEN, str(ensure_archive("logrotate")): ARCHIVES}
    with laboratories.lab(nodes=1, root=ensure_base(), seen=seen) as lab:
        node = lab.node("n1")
        told = apt(node, f"install {SEEN}/{package.name} {ARCHIVES}/*.deb")
        assert f"'/etc/hosts' now says {node.address()}" in told
        assert node.failed_units() == []
        wait_api(node)
        assert "<html" in page(lab, node)
        built = "compiled" if node_suite() == own_suite() else "in Python alone: not compiled"
        assert f"busiest modules: {built}" in node.run(["journalctl", "-u", "pve-cluster"]).stdout
        create(node, "lab", links=1)
        apt(node, "remove quorate")
        assert node.run(["mountpoint", "-q", "/etc/pve"], check=False).returncode != 0
        assert node.run(["test", "-s", "/var/lib/pve-cluster/config.db"], check=False).returncode == 0
