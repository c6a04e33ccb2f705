"""Watches a guest that counts on its way: nothing lost, nothing twice, and how long it stood still."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from lab import Lab, wait_for
from lab.guests.tiny_guest import config, count_file, install
from lab.node import Node
from lab.storage.shared import share
from tests.lab.conftest import Laboratories

BOOT_SECONDS = 180.0
POLL_SECONDS = 0.002
DISK_MIB = 32
BEGINNING = b"1\n2\n3\n"


class Counting:
    """One VM, and what it has counted on each node, in the order of its visits."""

    def __init__(self, lab: Lab, vmid: int, name: str) -> None:
        self.lab, self.vmid, self.name = lab, vmid, name
        self._files = {  # also while a node is off
            node.name: lab.record.node_dir(node.name) / f"upper{count_file(name)}" for node in lab.nodes
        }
        self._parts: list[bytes] = []
        self._read = dict.fromkeys(self._files, 0)
        self.pauses: list[float] = []

    def size(self) -> int:
        return sum(file.stat().st_size for file in self._files.values() if file.exists())

    def take(self, *nodes: Node) -> None:
        """Note what it has counted since the last time, on these nodes one after the other (none: all)."""
        for name in [node.name for node in nodes] or [*self._files]:
            file = self._files[name]
            data = file.read_bytes()[self._read[name] :] if file.exists() else b""
            if data:
                self._parts.append(data)
                self._read[name] += len(data)

    def check(self) -> int:
        """That it is one count without a gap; how far it got."""
        self.take()
        return check_numbers(b"".join(self._parts).replace(b"\r", b""))

    def restarted(self) -> bool:
        """Whether it began anew since the last check; what it counted before is checked, and forgotten."""
        self.take()
        text = b"".join(self._parts).replace(b"\r", b"")
        again = text.rfind(BEGINNING)
        if again <= 0:
            return False
        self._parts = [text[again:]]
        check_numbers(text[:again])
        return True

    def wait_until_it_counts(self) -> None:
        before = self.size()
        wait_for(lambda: self.size() > before + 20, timeout=BOOT_SECONDS, what="the guest to count")

    @contextmanager
    def observed(self) -> Iterator[None]:
        """Measures the longest time without a count, as somebody outside sees it."""
        ended = threading.Event()
        longest = [0.0]

        def look() -> None:
            size, since = self.size(), time.monotonic()
            while not ended.wait(POLL_SECONDS):
                now, new = time.monotonic(), self.size()
                if new != size:
                    longest[0] = max(longest[0], now - since)
                    size, since = new, now

        thread = threading.Thread(target=look)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()
            self.pauses.append(longest[0])


def check_numbers(text: bytes) -> int:
    """The last line may be in the making."""
    numbers = text[: text.rindex(b"\n")].split(b"\n")
    assert numbers == [b"%d" % number for number in range(1, len(numbers) + 1)]
    return len(numbers)


@contextmanager
def moving_guest(laboratories: Laboratories, vmid: int, directory: Path) -> Iterator[Counting]:
    """It counts on n1 of three nodes, with a disk that n1 alone has and one in a directory that all share."""
    with laboratories.cluster() as lab:
        first = lab.nodes[0]
        share(directory, lab.nodes, "/mnt/shared1", lasting=True)
        storage = "dir: shared1\n\tpath /mnt/shared1\n\tcontent images\n\tshared 1\n\n"
        first.write_file("/etc/pve/storage.cfg", storage)
        found = create(lab, vmid, disk=f"local:{DISK_MIB / 1024}")
        first.run(["qm", "set", str(vmid), "--scsi1", "shared1:0.01", "--onboot", "1"])
        # Content, or there would be nothing to copy
        [disk] = [file for file in left_behind(first, vmid) if "/images/" in file]
        first.run(["dd", "if=/dev/urandom", f"of={disk}", "bs=1M", f"count={DISK_MIB}", "conv=notrunc"])
        first.run(["qm", "start", str(vmid)], timeout=BOOT_SECONDS)
        found.wait_until_it_counts()
        yield found


def create(lab: Lab, vmid: int, *, disk: str | None = None, **options: int) -> Counting:
    """A VM of the first node that boots the guest; not started."""
    name = f"vm{vmid}"
    for node in lab.nodes:
        install(node)
    lab.nodes[0].run(["qm", "create", str(vmid), *_words(config(name, disk=disk, **options))])
    return Counting(lab, vmid, name)


def running_on(lab: Lab, vmid: int) -> list[str]:
    """Nodes on which its processors run."""
    question = ["qm", "status", str(vmid)]
    found = [node.name for node in lab.nodes if node.is_on]
    said = {name: lab.node(name).run(question, check=False).stdout for name in found}
    return [name for name, text in said.items() if text == "status: running\n"]


def left_behind(node: Node, vmid: int) -> list[str]:
    """Processes, disks, sockets and records of the guest on a node."""
    script = (
        f"ls -d /run/qemu-server/{vmid}.* /run/qemu-server/{vmid}_* /var/lib/pve-manager/migrations/{vmid}.*"
        f" /var/lib/vz/images/{vmid}/* 2>/dev/null; pgrep -af 'qemu.*/{vmid}[.]pid'"
    )
    return node.run(["sh", "-c", script], check=False).stdout.splitlines()


def _words(options: Mapping[str, str]) -> list[str]:
    return [word for key, value in options.items() for word in (f"--{key}", value)]
