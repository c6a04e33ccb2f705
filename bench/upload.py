"""The part `upload`: memory and rate of an ISO image's upload, direct and through another node."""

from __future__ import annotations

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from bench import lines
from bench.measure import Figures, Report
from lab import Lab, LabError, Node, wait_for
from lab.cluster import form_cluster, wait_api

SAMPLE_SECONDS = 0.1
SECONDS = 3600.0
"""For one upload: 10 GiB at 3 MB/s."""
_UNITS = ("pveproxy", "pvedaemon")
_SOURCE = "/var/tmp/bench.iso"
_TARGET = "/var/lib/vz/template/iso/bench.iso"


def upload(figures: Figures, rounds: int, report: Report, *, mib: int) -> None:
    """Upload a file of ``mib`` MiB to n2 with curl. The host needs that much free disk space."""
    if mib < 1:
        raise LabError("--upload-mib must be at least 1.")
    report("two nodes for uploads")
    with Lab(nodes=2) as lab:
        form_cluster(lab, token=None)
        other, target = lab.nodes
        add = [
            "pveum",
            "user",
            "token",
            "add",
            "root@pam",
            "bench",
            "--privsep",
            "0",
            "--output-format",
            "json",
        ]
        secret = json.loads(other.run(add).stdout)["value"]
        header = f"Authorization: PVEAPIToken=root@pam!bench={secret}"
        for node in lab.nodes:
            wait_api(node)
        for route, entry in (("direct", target), ("forwarded", other)):
            _upload(entry, target, header, 1)  # loads the code
            memory, rate = lines.UPLOADS[route]
            for number in range(1, rounds + 1):
                report(f"{route} upload of {mib} MiB, round {number}")
                idle = peak = _memory(lab)
                with ThreadPoolExecutor(1) as pool:
                    seconds = pool.submit(_upload, entry, target, header, mib)
                    while not wait([seconds], SAMPLE_SECONDS).done:
                        peak = max(peak, _memory(lab))
                figures.add_value(rate, (mib << 20) / 1e6 / seconds.result())
                figures.add_value(memory, peak - idle)


def _upload(entry: Node, target: Node, header: str, mib: int) -> float:
    """Return the seconds until the file has its name on ``target``, and delete it."""
    entry.run(["truncate", "--size", f"{mib}M", _SOURCE])
    url = f"https://{entry.address()}:8006/api2/json/nodes/{target.name}/storage/local/upload"
    curl = ["curl", "--silent", "--show-error", "--fail-with-body", "--insecure", "--header", "@-"]
    begin = time.monotonic()
    entry.run([*curl, "-F", "content=iso", "-F", f"filename=@{_SOURCE}", url], input=header, timeout=SECONDS)
    wait_for(
        lambda: target.run(["stat", "--printf", "%s", _TARGET], check=False).stdout == str(mib << 20),
        timeout=SECONDS / 10,
        what="the uploaded file to be flushed",
    )
    seconds = time.monotonic() - begin
    target.run(["rm", _TARGET])
    return seconds


def _memory(lab: Lab) -> float:
    """Return the PSS of all processes of the API's services on all nodes, in MiB."""
    kib = 0
    for node in lab.nodes:
        for unit in _UNITS:
            processes = lab.record.cgroup / node.name / f"system.slice/{unit}.service/cgroup.procs"
            for pid in processes.read_text().split():
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has exited
                    rollup = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
                    kib += sum(int(line.split()[1]) for line in rollup if line.startswith("Pss:"))
    return kib / 1024
