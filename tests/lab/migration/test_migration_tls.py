"""QEMU's TLS under a long stream: a change of keys on the way breaks it off.

See https://gitlab.com/qemu-project/qemu/-/issues/1937.
"""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from bench.plain_qemu import DIRECTORY, link_certificates, qemu, use_tls
from lab import wait_for
from tests.lab.conftest import Laboratories

STREAM = 40e9
"""Bytes. A page and its head are a record each, and keys change after 2^24 records: 35 GB."""
MIB = 512
WRITER = (
    "fa31c08ed80f0116587c0f20c00c010f22c0eb00bb08008edb24fe0f22c031db8edbfb66bf000010006766ff07"
    "6681c7001000006681ff0000002072ecb90400f4e2fdebde8d74000000000000000000ffff00000092cf000f00487c"
)
"""A boot sector that writes to every page of its memory, again and again, with a short rest in between."""


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_one_stream_of_40_gb(laboratories: Laboratories) -> None:
    with laboratories.lab(nodes=1) as lab:
        [node] = lab.nodes
        link_certificates(node)
        place = Path(f"/proc/{node.init}/root{DIRECTORY}")
        place.mkdir()
        (place / "writer").write_bytes(bytes.fromhex(WRITER).ljust(510, b"\0") + b"\x55\xaa")
        words = ["-m", str(MIB), "-drive", f"file={DIRECTORY}/writer,format=raw,if=floppy,readonly=on"]
        with qemu(node, "here", *words) as here, qemu(node, "there", *words, "-incoming", "defer") as there:
            use_tls(here, "client")
            use_tls(there, "server")
            here.ask("migrate-set-parameters", **{"tls-hostname": node.name})
            # With 0, QEMU would end after one pass without looking what has been written meanwhile
            here.ask("migrate-set-parameters", **{"max-bandwidth": 16 << 30, "downtime-limit": 1})
            there.ask("migrate-incoming", uri="tcp:127.0.0.1:60049")
            here.ask("cont")
            last_page = f"xp /1xw {(MIB << 20) - 4096:#x}"
            wait_for(
                lambda: "0x00000000" not in here.ask("human-monitor-command", **{"command-line": last_page}),
                timeout=120,
                what="the guest to have written all of its memory once",
            )
            here.ask("migrate", uri="tcp:127.0.0.1:60049")
            began = time.monotonic()
            while (answer := here.ask("query-migrate"))["status"] in ("setup", "active", "device"):
                sent = answer.get("ram", {}).get("transferred", 0)
                if sent >= STREAM:
                    here.ask("migrate-set-parameters", **{"downtime-limit": 2_000_000})
                time.sleep(0.2)
            speed = answer["ram"]["transferred"] / (time.monotonic() - began)
            print(f"\n{answer['ram']['transferred'] / 1e9:.1f} GB, {speed / 1e6:.0f} MB/s: {answer}")
            assert answer["status"] == "completed", answer
            assert answer["ram"]["transferred"] >= STREAM
