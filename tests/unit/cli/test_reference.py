"""The reference pages: what they say, and that those in docs/reference are current."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from lab.roots.layer import read_commands
from quorate.api.documents.reference import reference
from quorate.api.operations.all import all_operations
from quorate.cli.reference import pages
from quorate.schema import (
    ALL,
    Array,
    Check,
    Integer,
    Object,
    Operation,
    Parameter,
    String,
    indexed,
)

DIRECTORY = Path(__file__).resolve().parents[3] / "docs/reference"


@pytest.fixture(scope="module")
def stored():
    return {str(page.relative_to(DIRECTORY)): page.read_text() for page in DIRECTORY.rglob("*.md")}


def test_pages_are_current(stored):
    """Whitespace is not compared: argparse wraps lines differently in each version of Python."""
    generated = pages()
    assert generated.keys() == stored.keys(), "run ./dev docs, and delete the pages that it does not write"
    stale = [name for name, text in generated.items() if text.split() != stored[name].split()]
    assert stale == [], "run ./dev docs"


@pytest.mark.parametrize("name", read_commands())
def test_every_installed_command_has_a_page_with_its_usage(stored, name):
    assert re.search(rf"(?im)^usage:\s+{name}\b", stored[f"{name}.md"])


@pytest.mark.parametrize(
    ("page", "heading"),
    [
        ("qm.md", "## qm disk move"),
        ("vma.md", "## vma extract"),
        ("pmxcfs-backup.md", "## pmxcfs-backup restore"),
        ("api/vms.md", "### POST /nodes/{node}/qemu"),
        ("api/firewall.md", "### GET /nodes/{node}/qemu/{vmid}/firewall/rules"),
        ("api/cluster.md", "### GET /cluster/config/nodes"),
        ("api/nodes.md", "### GET /nodes/{node}/status"),
    ],
)
def test_entry_is_on_the_expected_page(stored, page, heading):
    assert heading in stored[page].splitlines()


def test_every_operation_is_on_exactly_one_page(stored):
    listed = re.findall(r"(?m)^### (\w+) (/.*)", "".join(stored.values()))
    assert sorted(listed) == sorted((operation.method, operation.path) for operation in all_operations())


def test_operation_descriptions_stand_on_their_own():
    """Neither a bare noun nor a reference to a neighbour in the source."""
    vague = re.compile(r"(An?|The) \w+\.$|One of|The same|As (GET|PUT|POST)|Likewise|$")
    assert [operation.path for operation in all_operations() if vague.match(operation.description)] == []


def test_entries() -> None:
    parameters: dict[str, Parameter] = {
        "node": String(),
        "max": Integer(minimum=1, optional=True, default=5, description="At most\nso many."),
        **indexed("link", 8, String(optional=True)),
    }
    given: dict[str, Any] = {"description": "Show it.", "handler": lambda ctx, **params: None}
    operations = [
        Operation(
            method="GET",
            path="/nodes/{node}/x",
            name="x",
            parameters=parameters,
            permission=Check("/nodes/{node}", ("Sys.Audit",)),
            protected=True,
            proxyto_node=True,
            allow_token=False,
            returns=Array(items=Object(properties={"a": String(), "b": String(optional=True)})),
            **given,
        ),
        Operation(method="GET", path="/", name="index", permission=ALL, **given),
    ]
    text = reference(operations)
    assert text.index("### GET /\n") < text.index("## /nodes\n") < text.index("### GET /nodes/{node}/x")
    for line in (
        "- Permission: Sys.Audit on /nodes/{node}",
        "- *root, forwarded, not with API tokens*",
        "- **`node`** `<string>`",
        "- `max` `<integer> (1 - N)`, default `5`: At most so many.",
        "- `link[n]` `<string>`",
        "- Returns: list of {`a`, `b?`}",
    ):
        assert line in text.splitlines()
