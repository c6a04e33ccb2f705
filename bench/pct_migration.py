"""The downtime of a container's restart migration, against shutdown, offline migration and start."""

from __future__ import annotations

import base64
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from bench import lines
from bench.measure import Figures, Report
from bench.migration_disks import STORAGE, add_storage
from lab import Lab, LabError, Node
from lab.cluster import form_cluster
from lab.guests.debian_container import ensure_debian_template
from lab.storage.shared import share

DATA_FILES, FILE_MIB = 512, 4
"""2 GiB of random data that does not change, beside Debian's own files."""
TIMEOUT = 1800.0
POLL_INTERVAL = 0.02
CREATE = f"""
base64 -d > /root/template.tar.zst
pvesm set {STORAGE} --content rootdir
pct create 100 /root/template.tar.zst --rootfs {STORAGE}:3 --features nesting=1 \
    --mp0 /mnt/beats,mp=/beats,shared=1 --start 1
"""
INSTALL = f"""
for number in $(seq {DATA_FILES}); do head -c {FILE_MIB}M /dev/urandom > /srv/data$number; done
printf '%s\\n' '[Service]' 'ExecStart=/bin/sh -c "while sleep 0.05; do echo >> /beats/log; done"' \
    '[Install]' 'WantedBy=multi-user.target' > /etc/systemd/system/beat.service
systemctl enable --now beat
"""
CHECKSUM = ["pct", "exec", "100", "--", "sh", "-c", "cat /srv/data* | cksum"]


def measure_downtime(figures: Figures, rounds: int, report: Report) -> None:
    """Add `lines.CT_MOVES`. Downtime is the longest silence of a systemd service in a Debian container."""
    report("two nodes and a Debian container with 2 GiB of data")
    with tempfile.TemporaryDirectory() as directory, Lab(nodes=2) as lab:
        form_cluster(lab, token=None)
        add_storage(lab.nodes)
        Path(directory).chmod(0o777)
        share(Path(directory), lab.nodes, "/mnt/beats")
        home, away = lab.nodes
        template = base64.b64encode(ensure_debian_template().read_bytes()).decode()
        home.run(["sh", "-ec", CREATE], input=template, timeout=TIMEOUT)
        home.run(["pct", "exec", "100", "--", "sh", "-ec", INSTALL], timeout=TIMEOUT)
        checksum, log = home.run(CHECKSUM, timeout=TIMEOUT).stdout, Path(directory, "log")
        for number in range(1, rounds + 1):
            report(f"container migration, round {number} of {rounds}")
            offline = _longest_silence(log, partial(_stop_copy_start, home, away))
            restart = _longest_silence(log, partial(_restart, away, home))
            figures.add(lines.CT_OFFLINE, offline)
            figures.add(lines.CT_RESTART, restart)
            figures.add_value(lines.CT_RESTART_SHARE, restart / offline)
        if home.run(CHECKSUM, timeout=TIMEOUT).stdout != checksum:
            raise LabError("The container's data changed during its migrations.")


def _stop_copy_start(source: Node, target: Node) -> None:
    source.run(["sh", "-ec", f"pct shutdown 100; pct migrate 100 {target.name}"], timeout=TIMEOUT)
    target.run(["pct", "start", "100"], timeout=TIMEOUT)


def _restart(source: Node, target: Node) -> None:
    source.run(["pct", "migrate", "100", target.name, "--restart"], timeout=TIMEOUT)


def _longest_silence(log: Path, move: Callable[[], None]) -> float:
    """Watch the log during ``move``, and until it grows afterwards."""
    with ThreadPoolExecutor(1) as pool:
        size, last, longest = log.stat().st_size, time.monotonic(), 0.0
        moving = pool.submit(move)
        while time.monotonic() - last < TIMEOUT:
            is_done = moving.done()
            if is_done:
                moving.result()
            time.sleep(POLL_INTERVAL)
            if (current := log.stat().st_size) != size:
                now = time.monotonic()
                size, last, longest = current, now, max(longest, now - last)
                if is_done:
                    return longest
    raise LabError("The container's service did not come back.")
