"""The storage contract on a directory."""

import pytest

from quorate.base.settings import Settings
from quorate.config.storage import parse_storages
from quorate.node.host import Host
from quorate.storage.storages import Storages
from tests.lab.storage.support_node_contract import CASES, Subject, run_case

pytestmark = pytest.mark.real


@pytest.mark.parametrize("case", CASES)
def test_contract(tmp_path, case):
    known = parse_storages("dir: files\n\tpath /files\n\tcontent images,iso\n")
    run_case(Subject(Storages(Host(settings=Settings(root=tmp_path), node="n1"), known), "files"), case)
