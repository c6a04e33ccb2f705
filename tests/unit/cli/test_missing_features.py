"""What Proxmox VE has and quorate lacks is refused by its name, with the alternative."""

import re
from pathlib import Path

import pytest

from quorate.api.operations.all import make_router
from quorate.base.settings import Settings
from quorate.cli.commands import pveceph
from quorate.cli.commands.pct import main as pct
from quorate.cli.commands.pvesh import main as pvesh
from quorate.cli.commands.qm import main as qm
from quorate.cli.framework.commandtree import CommandTree
from quorate.schema import ApiError, PropertyString
from quorate.schema.missing import FEATURES, feature_at
from tests.unit.api.surface import ORIGINAL

ROUTER = make_router()
PROGRAMS = {"qm": qm, "pct": pct, "pveceph": pveceph}
INDEXES = {"GET /access/openid", "GET /cluster/jobs"}
"""They only list the names below them, and belong to no feature."""


@pytest.fixture(autouse=True)
def _without_a_node(monkeypatch):
    run = CommandTree.run
    monkeypatch.setattr(CommandTree, "run", lambda tree, argv, **_: run(tree, argv, prepare=lambda _: None))
    monkeypatch.setattr("os.geteuid", lambda: 0)


def refusals():
    """Map each operation of the original that does not exist to its error."""
    errors = {}
    for key in ORIGINAL:
        try:
            ROUTER.match(*key.split())
        except ApiError as error:
            errors[key] = error
    return errors


def test_each_missing_operation_names_its_feature():
    errors = refusals()
    assert {key for key, error in errors.items() if "not supported: " not in error.message} <= INDEXES
    error = errors["POST /cluster/sdn/dns"]
    assert error.status == 501
    assert error.message.startswith("Method 'POST /cluster/sdn/dns' not implemented - not supported: SDN DNS")


def test_table_has_no_feature_whose_operations_all_exist():
    used = {feature_at(key.split()[1]) for key in refusals()}
    assert [feature.name for feature in FEATURES if feature.paths and feature not in used] == []


def test_each_unsupported_parameter_has_its_feature_in_the_table():
    def names(parameters):
        for parameter in parameters.values():
            yield parameter.unsupported
            yield from getattr(parameter, "unsupported_values", {}).values()
            if isinstance(parameter, PropertyString):
                yield from names(parameter.keys)

    used = {name for operation in ROUTER.operations for name in names(operation.parameters)}
    assert used - {feature.name for feature in FEATURES} == {None}


@pytest.mark.parametrize(
    ("command", "feature"), [(command, feature) for feature in FEATURES for command in feature.commands]
)
def test_command_is_refused_by_its_feature(command, feature, tmp_path, capsys):
    program, *words = command.split()
    for rest in (["100"], ["100", "101", "host=other", "--online"]):
        assert PROGRAMS[program].main([*words, *rest], Settings(root=tmp_path)) == 255
        assert capsys.readouterr() == ("", f"ERROR: {command}: {feature.refusal}\n")


def test_help_names_the_feature(tmp_path, capsys):
    for words in (["help", "enroll-efi-keys"], ["enroll-efi-keys", "--help"]):
        assert qm.main(words, Settings(root=tmp_path)) == 255
        assert "not supported: enrolling newer Secure Boot certificates (" in capsys.readouterr().err


def test_option_is_refused_by_its_feature(tmp_path, capsys):
    assert qm.main(["set", "131", "--amd-sev", "std"], Settings(root=tmp_path)) == 255
    assert "amd-sev: not supported: AMD SEV" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["create", "ls", "usage"])
def test_pvesh_names_the_feature(command, tmp_path, capsys):
    assert pvesh.main([command, "/cluster/sdn/controllers/bgp"], Settings(root=tmp_path), ROUTER) == 1
    assert " - not supported: EVPN and SDN controllers (" in capsys.readouterr().err


def test_manual_lists_each_feature():
    page = re.sub(r"[`\[\]]", "", (Path(__file__).parents[3] / "docs/missing.md").read_text()).lower()
    assert [feature.name for feature in FEATURES if feature.name.lower() not in page] == []
