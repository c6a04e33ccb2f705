"""Writes to /etc/pve that go on while the cluster changes, and whether all of them are there afterwards."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager

from lab import Lab, Node, wait_for

END = "/root/ledger-end"
WRITER = f"""
import json, time
from pathlib import Path
ledger = Path("/etc/pve/ledger")
ledger.mkdir(exist_ok=True)
written = {{}}
number = 0
while not Path("{END}").exists():
    name = str(number % 50)
    (ledger / name).write_text(str(number))
    written[name] = str(number)
    number += 1
    time.sleep(0.02)
print(json.dumps(written))
"""
READER = """
import json
from pathlib import Path
print(json.dumps({path.name: path.read_text() for path in Path("/etc/pve/ledger").iterdir()}))
"""


@contextmanager
def writing(lab: Lab, node: Node) -> Iterator[None]:
    """Fails if one write fails, or is missing on any node at the end."""
    lost = [each.journal("pve-cluster").count("node lost quorum") for each in lab.nodes]
    node.run(["rm", "-f", END])
    with node.start_process(["/usr/bin/python3", "-c", WRITER]) as writer:
        yield
        node.write_file(END, "")
        assert writer.wait() == 0, writer.stdout.read()
        written = json.loads(writer.stdout.read())
    assert max(map(int, written.values())) > 100
    for each in lab.nodes:
        wait_for(
            lambda each=each: json.loads(each.python(READER)) == written,  # type: ignore[misc]
            timeout=10,
            what=f"all writes on {each.name}",
        )
    assert [each.journal("pve-cluster").count("node lost quorum") for each in lab.nodes] == lost
