"""The drivers ``lvmthin`` and ``lvm`` fulfil the storage contract on real LVM."""

import pytest

from tests.lab.storage.support_contract import CASES, Contract
from tests.lab.storage.support_lvm import sh, speed_up

pytestmark = pytest.mark.timeout(3600)  # a first run builds the image

CONFIG = """
lvmthin: thin
\tvgname thin-vg
\tthinpool data

lvm: thick
\tvgname thin-vg
"""
QUICK = {"thin": ("copy_and_clone_of_a_snapshot",), "thick": ("new_space_reads_as_zeros",)}
"""Each case takes about 15 CPU seconds in User-Mode Linux, so the others are ``long``."""


@pytest.fixture(scope="module")
def node(laboratories):
    with laboratories.lab(nodes=1, kernel="uml", daemons=False) as lab:
        (node,) = lab.nodes
        speed_up(node)
        sh(node, f"vgcreate thin-vg {node.spare_disk}; lvcreate --thinpool data -L 128M thin-vg")
        yield node


@pytest.fixture(scope="module")
def contracts(node):
    with Contract(node, "thin", CONFIG) as thin, Contract(node, "thick", CONFIG) as thick:
        yield {"thin": thin, "thick": thick}


@pytest.mark.parametrize(
    ("storage", "case"),
    [
        pytest.param(storage, case, marks=() if case in QUICK[storage] else pytest.mark.long)
        for storage in QUICK
        for case in CASES
    ],
)
def test_contract(contracts, storage, case):
    contracts[storage].run(case)
