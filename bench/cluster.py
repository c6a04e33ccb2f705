"""A lab for measuring: nodes with Corosync and the file system, without the API beside them."""

from __future__ import annotations

import itertools
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from lab import Lab, Node, wait_for
from lab.cluster import wait_mounted, wait_writable
from lab.handmade import corosync_conf, wait_quorate
from lab.roots.layer import ROOT

TOKEN = 3000
"""ms, as pvecm's default for small clusters: the bench loads the machine, and membership must not flap."""
ROTATIONS = 30
"""Corosync's default for those without a message after which its token rests."""
RESTING = 0.04
"""Processors per node in use by a lab in which nothing happens: its Corosyncs pass the token now and then."""
CALM_PERIOD, CALM_SECONDS = 0.1, 5.0
QUIET_UNITS = ("pvedaemon", "pveproxy", "pvestatd")
PID_FILE = "/run/pve-cluster.pid"
DAEMON = "system.slice/pve-cluster.service"
COROSYNC = "system.slice/corosync.service"
_numbers = itertools.count(1)


@contextmanager
def measured_cluster(nodes: int, clone: Path = ROOT) -> Iterator[Lab]:
    """Formed by the time it is given out; gone afterwards. Its nodes run the programs of ``clone``."""
    with Lab(f"bench-{os.getpid()}-{next(_numbers)}", nodes=nodes, links=1, boot=[], clone=clone) as lab:
        text = corosync_conf(lab.record.node_names(), 1, token=TOKEN, rests_after=ROTATIONS)
        key = os.urandom(256)
        for name in lab.record.node_names():
            etc = lab.record.node_dir(name) / "upper/etc"
            (etc / "corosync").mkdir(parents=True)
            (etc / "corosync/corosync.conf").write_text(text)
            authkey = etc / "corosync/authkey"
            authkey.touch(mode=0o400)
            authkey.write_bytes(key)
            (etc / "systemd/system").mkdir(parents=True, exist_ok=True)
            for unit in QUIET_UNITS:
                (etc / f"systemd/system/{unit}.service").symlink_to("/dev/null")
        lab.power_on()
        wait_quorate(lab.nodes)
        for node in lab.nodes:
            wait_mounted(node)
            wait_writable(node)
        yield lab


def daemon_pid(node: Node) -> int:
    """The file system daemon's pid as the node sees it."""
    return int(node.read_file(PID_FILE))


def bytes_written(node: Node) -> int:
    """What the daemon had written to disk so far, less what was cancelled."""
    text = node.read_file(f"/proc/{daemon_pid(node)}/io")
    fields = dict(line.split(": ") for line in text.splitlines())
    return int(fields["write_bytes"]) - int(fields["cancelled_write_bytes"])


def settle(node: Node, *, quiet: float = 1.0) -> None:
    """Wait until the daemon has written what it had to: no new bytes for ``quiet`` seconds."""
    last = [-1, time.monotonic()]

    def still() -> bool:
        now = bytes_written(node)
        if now != last[0]:
            last[:] = [now, time.monotonic()]
        return time.monotonic() - last[1] >= quiet

    wait_for(still, timeout=60, what=f"the daemon of {node.name} to be done with its database")


def calm(lab: Lab, report: Callable[[str], None]) -> None:
    """Wait until the lab's processes rest: daemons write to their databases for a while after the last
    answer, on all nodes and on the processor of the next measurement. Given up after CALM_SECONDS, which
    ``report`` is told: what is measured then is not the next line alone."""
    limit = RESTING * len(lab.nodes)
    last = [used(lab), time.monotonic()]
    end = last[1] + CALM_SECONDS
    while True:
        time.sleep(CALM_PERIOD)
        now = [used(lab), time.monotonic()]
        share = (now[0] - last[0]) / (now[1] - last[1])
        last = now
        if share < limit:
            return
        if now[1] > end:
            report(
                f"no rest within {CALM_SECONDS:.0f} s ({share:.2f} processors in use, at rest below"
                f" {limit:.2f}): the figures of the next line may be too high"
            )
            return


def used(lab: Lab) -> float:
    """Seconds of processor time of all processes of the lab so far."""
    return _processor_seconds(lab.record.cgroup)


def used_by_corosync(lab: Lab) -> float:
    """The same of all nodes' Corosync."""
    return sum(_processor_seconds(lab.record.cgroup / node.name / COROSYNC) for node in lab.nodes)


def used_by_nodes(lab: Lab) -> float:
    """Return the CPU seconds of all processes of all nodes."""
    return sum(used_by_node(lab, node) for node in lab.nodes)


def used_by_node(lab: Lab, node: Node) -> float:
    return _processor_seconds(lab.record.cgroup / node.name)


def used_by_daemons(lab: Lab) -> dict[str, float]:
    """The same of each node's file system daemon."""
    return {node.name: _processor_seconds(lab.record.cgroup / node.name / DAEMON) for node in lab.nodes}


def _processor_seconds(cgroup: Path) -> float:
    text = (cgroup / "cpu.stat").read_text()
    return int(dict(line.split() for line in text.splitlines())["usage_usec"]) / 1e6


def memory(node: Node) -> tuple[float, float]:
    """RSS and PSS of the daemon in MiB."""
    text = node.read_file(f"/proc/{daemon_pid(node)}/smaps_rollup")
    fields = {line.split(":")[0]: line.split()[1] for line in text.splitlines()[1:]}
    return int(fields["Rss"]) / 1024, int(fields["Pss"]) / 1024
