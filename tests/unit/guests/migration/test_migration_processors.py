"""Processors that differ: what is missing is named, and a model offered that both nodes have."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.records import Outgoing
from quorate.guests.migration.vm import source
from quorate.guests.migration.vm.processors import (
    common_model,
    missing,
    model_of,
    refusal,
    running_model,
    with_flags,
)
from quorate.node.host import Host

V2 = ["cx16", "lahf_lm", "popcnt", "pni", "sse4_1", "sse4_2", "ssse3"]
V3 = [*V2, *["aes", "avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "abm", "movbe", "xsave"]]
DEFINITIONS = (
    '{"QMP": {}}\n{"return": {}}\n'
    '{"return": [{"name": "Haswell", "unavailable-features": ["rtm", "hle"]}, {"name": "qemu64"}]}\n'
)


def host_with(root: Path, flags: list[str]) -> Host:
    (root / "proc").mkdir()
    (root / "proc/cpuinfo").write_text(f"processor\t: 0\nflags\t\t: fpu {' '.join(flags)}\n")
    return Host(settings=Settings(root=root), node="n2", run=lambda *_, **__: Result(0, DEFINITIONS))


@pytest.mark.parametrize(
    ("model", "lacking"),
    [
        ("host", ["avx512f", "bmi1"]),
        ("x86-64-v3", ["avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "movbe", "xsave"]),
        ("x86-64-v2", []),
        ("Haswell", ["hle", "rtm"]),
        ("qemu64", []),
    ],
)
def test_what_the_target_lacks(tmp_path: Path, model: str, lacking: list[str]) -> None:
    host = host_with(tmp_path, [*V2, "aes", "abm"])
    assert missing(host, model, [*V2, "avx512f", "bmi1"]) == lacking


def test_the_best_model_that_all_have() -> None:
    assert common_model(V3, V3) == "x86-64-v3"
    assert common_model(V3, V2) == "x86-64-v2"
    assert common_model(V3, [*V2, "aes"]) == "x86-64-v2-AES"
    assert common_model(V3, []) == "kvm64"


def test_the_model_of_a_guest() -> None:
    assert [model_of({"cpu": text}) for text in ("host", "cputype=Haswell,flags=+aes", "flags=+aes")] == [
        "host",
        "Haswell",
        "kvm64",
    ]
    assert model_of({}) == model_of({"cpu": "cputype="}) == "kvm64"


def test_running_model_replaces_custom_and_removed_names() -> None:
    assert running_model({"cpu": "custom-db"}, "Haswell,+aes,enforce") == "Haswell"
    assert running_model({"cpu": "Icelake-Client"}, "Icelake-Server,enforce") == "Icelake-Server"
    assert running_model({"cpu": "x86-64-v3"}, "qemu64,+avx2") == "x86-64-v3"


@pytest.mark.parametrize(
    ("lacking", "argument", "expected"),
    [
        (["hle", "rtm"], "Haswell,-hle,-rtm,enforce", []),
        (["avx512_vnni", "md_clear"], "host,-avx512vnni", ["md_clear"]),
        ([], "kvm64,+sse4.1,+md-clear,+kvm_pv_eoi,hv_time", ["md_clear"]),
        (["md-clear"], "Cooperlake,+md-clear", ["md-clear"]),
    ],
)
def test_flags_change_what_the_target_lacks(lacking, argument, expected) -> None:
    assert with_flags(lacking, argument, [*V2, "md_clear", "avx512_vnni"], V2) == expected


def test_the_refusal_says_what_to_do() -> None:
    said = refusal("host", "n2", ["avx2", "bmi1"], {"n1": V3, "n2": [*V2, "aes"], "n3": V2})
    assert "lack avx2, bmi1" in said
    assert "'cpu: x86-64-v2', which the processors of n1, n2, n3 have" in said


def test_the_target_is_asked_before_anything_is_begun(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And so are the others, for a model that the guest can have everywhere."""
    flags = {"n2": [*V2, "aes"], "n3": V2}
    asked = []

    class Tunnel:
        def __init__(self, host: Host, node: str, *_: object) -> None:
            self.node = node

        def ask(self, order: str, values: dict[str, object], *_: float) -> dict[str, list[str]]:
            asked.append((self.node, order))
            return {"missing": ["avx2"], "flags": flags[self.node]}

        def close(self) -> None:
            asked.append((self.node, "close"))

    monkeypatch.setattr(source, "Tunnel", Tunnel)
    host = host_with(tmp_path, V3)
    members = {f"n{n}": {"id": n, "online": n != 4, "ip": f"10.0.0.{n}"} for n in (1, 2, 3, 4)}
    cluster = {"name": "lab", "version": 1, "nodes": 4, "quorate": 1}
    (tmp_path / "etc/pve").mkdir(parents=True)
    (tmp_path / "etc/pve/.members").write_text(
        json.dumps({"nodename": "n1", "version": 1, "cluster": cluster, "nodelist": members})
    )
    record = Outgoing(vmid=106, target="n2", address="10.0.0.2", running=True)
    journey = source.Journey(replace(host, node="n1"), record, source.Way(processor="host"), print)
    with pytest.raises(MigrationError, match=r"lack avx2.*'cpu: x86-64-v2', .* n1, n2, n3 have"):
        source.There(journey).receive()
    assert asked == [("n2", "processor"), ("n3", "processor"), ("n3", "close")]
