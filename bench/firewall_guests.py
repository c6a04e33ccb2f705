"""Loads the rules of many guests, and sends frames through them. Run it in an empty network namespace."""

from __future__ import annotations

import json
import os
import random
import socket
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from quorate.base.settings import Settings
from quorate.cfs.client import MAX_FILE_SIZE
from quorate.firewall import environment
from quorate.firewall.compiler.guest_port import GuestPort
from quorate.firewall.compiler.nft_text import Rendered
from quorate.firewall.compiler.ruleset import GUESTS
from quorate.firewall.loader import is_supported, locked
from quorate.firewall.plan import Planner, Texts, paused_collector
from quorate.node.host import Host

GUEST_COUNT = 1000
ADDRESSES = 100_000
FRAMES = 100_000
MAC = "02:00:00:00:00:01"
SERVICES = ("ACCEPT -p tcp -dport {port}", "ACCEPT -p udp -dport {port}:{last}", "SSH(ACCEPT)", "DROP -p tcp")


def main(rounds: int) -> None:
    network = "link add vmbr0 up type bridge\n" + "".join(
        f"link add {name} up master vmbr0 type veth peer name far-{name}\nlink set far-{name} up\n"
        for name in ("tap100i0", "uplink")
    )
    subprocess.run(["ip", "-batch", "-"], input=network.encode(), check=True)
    result: dict[str, list[float]] = {"cpu": [], "wall": [], "one": [], "many": []}
    with tempfile.TemporaryDirectory() as directory:
        host = Host(settings=Settings(root=Path(directory)), node="n1", lookup=lambda name: [])
        is_tracked = is_supported(host, GUESTS, "chain probe { ct state new accept; }")
        one, many = _texts(1), _texts(GUEST_COUNT)
        for _ in range(rounds):
            _load(host, one, is_tracked=is_tracked)
            result["one"].append(_frame_rate())
            cpu, wall = _load(host, many, is_tracked=is_tracked)
            result["cpu"].append(cpu)
            result["wall"].append(wall)
            result["many"].append(_frame_rate())
    print(json.dumps({"tracked": is_tracked, **result}))


def _texts(count: int) -> Texts:
    """Every guest has other rules, and one that uses the large set, whose addresses do not merge."""
    rng = random.Random(1)
    # Short ones, since a file in /etc/pve holds 1 MiB
    short = [
        f"{a}.{b}.{c}.{d}" for a in range(1, 10) for b in range(100) for c in range(30) for d in (1, 3, 5, 7)
    ]
    cluster = "[OPTIONS]\nenable: 1\n[IPSET many]\n" + "\n".join(rng.sample(short, ADDRESSES))
    assert len(cluster) <= MAX_FILE_SIZE
    guests = {}
    for vmid in range(100, 100 + count):
        rules = ["[OPTIONS]", "enable: 1", "[RULES]", "OUT DROP -dest +many"]
        for number in range(19):
            port = rng.randrange(1, 10_000)
            service = SERVICES[number % 4].format(port=port, last=port + 9)
            side = "IN {} -source" if number % 3 else "OUT {} -dest"
            rules.append(f"{side.format(service)} 10.{rng.randrange(256)}.{rng.randrange(256)}.0/24")
        guests[vmid] = "\n".join(rules)
    return Texts(cluster, "", tuple(GuestPort(f"tap{vmid}i0", True, MAC, "vmbr0") for vmid in guests), guests)


def _load(host: Host, texts: Texts, *, is_tracked: bool) -> tuple[float, float]:
    """Parse, compile and load from nothing; return CPU seconds, with those of nft, and wall seconds."""
    with locked(host) as loader:
        for family in list(loader.tables):
            loader.remove(family)
        cpu, wall = sum(os.times()[:4]), time.monotonic()
        with paused_collector():
            plan = Planner(host).plan(texts, environment.collect(host))
            assert not plan.findings, plan.findings
            for rules in () if is_tracked else plan.tables[GUESTS].chains.values():
                rules[:] = [
                    rule for rule in rules if not (rule.matches and rule.matches[0].field.startswith("ct "))
                ]
            for table in plan.tables.values():
                loader.load(Rendered(table))
        return sum(os.times()[:4]) - cpu, time.monotonic() - wall


def _frame_rate() -> float:
    """Return thousands of small frames per CPU second. Unanswered, each passes the guest's rules."""
    head = struct.pack("!BBHIBB", 0x45, 0, 46, 0, 64, 17)
    addresses = socket.inet_aton("192.0.2.1") + socket.inet_aton("192.0.2.2")
    checksum = 0xFFFF - sum(struct.unpack("!9H", head + addresses)) % 0xFFFF
    frame = bytes.fromhex(f"020000000002{MAC.replace(':', '')}0800") + head + struct.pack("!H", checksum)
    frame += addresses + struct.pack("!4H", 1, 1, 26, 0) + bytes(18)
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as guest:
        guest.bind(("far-tap100i0", 0))
        before, began = _received(), time.process_time()
        for _ in range(FRAMES):
            guest.send(frame)
        used = time.process_time() - began
    assert _received() - before > FRAMES * 0.9, "the frames did not pass"
    return FRAMES / used / 1000


def _received() -> int:
    rows = (line.split() for line in Path("/proc/net/dev").read_text().splitlines())
    return next(int(row[2]) for row in rows if row[0] == "far-uplink:")


if __name__ == "__main__":
    main(int(sys.argv[1]))
