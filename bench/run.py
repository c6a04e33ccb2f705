"""`./dev bench`: runs everything, prints the table, writes the JSON."""

from __future__ import annotations

import argparse
import json
import os
import platform
import time
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any

from bench import measure
from bench.agents import client, round_trip
from bench.arguments import PARTS
from bench.backup import backup
from bench.backup_server import backup_server
from bench.boot import boot
from bench.cluster import calm, measured_cluster, used_by_daemons
from bench.cluster_size import cluster_size
from bench.commands import commands
from bench.compare import compare
from bench.config_history import config_history
from bench.confinement import confinement
from bench.firewall import firewall
from bench.ha import ha
from bench.ha_size import ha_size
from bench.health import health
from bench.images import images
from bench.lines import NODES
from bench.live_restore import live_restore
from bench.measure import TREE, Figures, Side
from bench.migration import migration
from bench.networks import networks
from bench.pct import pct
from bench.plans import plans
from bench.priorities import place, prefer
from bench.protection import protection
from bench.qm import qm
from bench.realms import realms
from bench.replication import replication
from bench.repository import repository
from bench.restic import restic
from bench.scrape import scrape
from bench.sites import sites
from bench.start_checks import start_checks
from bench.storage import storage
from bench.table import as_json, render, render_alone, render_markdown, render_spent
from bench.token import token
from bench.upgrade import upgrade
from bench.upload import upload
from bench.web import web
from lab import Lab, LabError, Node

QUICK = ("visible", "writers", "size")
"""Parts that measure how long something takes, not how much is sent."""


def run(arguments: argparse.Namespace) -> int:
    """The exit status: 0 whatever the figures are, which depend on the machine."""
    if arguments.rounds < 1:
        raise LabError("At least one round is needed.")
    directories = [f"{path.rstrip('/')}/bench" for path in arguments.dir or ["/etc/pve"]]
    own = arguments.lab is None
    parts = set(arguments.part or (PARTS if own else ("ops",)))
    if not own and parts != {"ops"}:
        raise LabError("A running lab is only measured by --part ops: the other parts restart daemons.")
    if arguments.compare:
        return compare(arguments)
    begin = time.monotonic()
    apart = own and not arguments.together
    figures = {directory: Figures() for directory in directories}
    if parts - {
        "migration",
        "nodes",
        "ha",
        "ha-size",
        "protection",
        "cluster-size",
        "storage",
        "commands",
        "boot",
        "health",
        "plans",
        "scrape",
        "networks",
        "sites",
        "start-checks",
        "upgrade",
        "realms",
        "config-history",
        "qm",
        "backup-server",
        "confinement",
        "pct",
        "firewall",
        "upload",
        "backup",
        "restic",
        "live-restore",
        "images",
        "repository",
        "replication",
    }:
        with measured_cluster(arguments.nodes) if own else nullcontext(Lab.open(arguments.lab)) as lab:
            _measure(figures, lab, lab.node(arguments.node), parts, arguments)
    if "migration" in parts:
        first = next(iter(figures.values()))
        _try("migration", lambda: migration(first, arguments.rounds, _say, only=arguments.only))
    if "ha" in parts:
        first, duration = next(iter(figures.values())), arguments.duration
        _try("ha", lambda: ha(first, arguments.rounds, _say, only=arguments.only, duration=duration))
    if "ha-size" in parts:
        _try("ha-size", lambda: ha_size(next(iter(figures.values())), arguments.rounds, _say))
    if "protection" in parts:
        _try("protection", lambda: protection(next(iter(figures.values())), _say, arguments.only))
    if "cluster-size" in parts:
        _try("cluster-size", lambda: cluster_size(next(iter(figures.values())), _say, arguments.only))
    if "storage" in parts:
        first = next(iter(figures.values()))
        _try("storage", lambda: storage(first, arguments.rounds, _say, only=arguments.only))
    if "upgrade" in parts:
        _try("upgrade", lambda: upgrade(next(iter(figures.values())), arguments.rounds, _say))
    if "realms" in parts:
        _try("realms", lambda: realms(next(iter(figures.values())), arguments.rounds, _say))
    if "config-history" in parts:
        _try("config-history", lambda: config_history(next(iter(figures.values())), arguments.rounds, _say))
    if "start-checks" in parts:
        _try("start-checks", lambda: start_checks(next(iter(figures.values())), arguments.rounds, _say))
    if "health" in parts:
        _try("health", lambda: health(next(iter(figures.values())), arguments.rounds, _say))
    if "plans" in parts:
        _try("plans", lambda: plans(next(iter(figures.values())), arguments.rounds, _say))
    if "networks" in parts:
        _try("networks", lambda: networks(next(iter(figures.values())), arguments.rounds, _say))
    if "sites" in parts:
        _try("sites", lambda: sites(next(iter(figures.values())), arguments.rounds, _say, arguments.only))
    if "scrape" in parts:
        _try("scrape", lambda: scrape(next(iter(figures.values())), arguments.rounds, _say))
    if "commands" in parts:
        _try("commands", lambda: commands(next(iter(figures.values())), arguments.rounds, _say))
    if "boot" in parts:
        _try("boot", lambda: boot(next(iter(figures.values())), arguments.rounds, _say))
    if "qm" in parts:
        _try("qm", lambda: qm(next(iter(figures.values())), arguments.rounds, _say))
    if "confinement" in parts:
        _try("confinement", lambda: confinement(next(iter(figures.values())), arguments.rounds, _say))
    if "backup-server" in parts:
        _try("backup-server", lambda: backup_server(next(iter(figures.values())), arguments.rounds, _say))
    if "backup" in parts:
        _try("backup", lambda: backup(next(iter(figures.values())), arguments.rounds, _say))
    if "restic" in parts:
        _try("restic", lambda: restic(next(iter(figures.values())), arguments.rounds, _say))
    if "live-restore" in parts:
        _try("live-restore", lambda: live_restore(next(iter(figures.values())), arguments.rounds, _say))
    if "images" in parts:
        _try("images", lambda: images(next(iter(figures.values())), arguments.rounds, _say))
    if "repository" in parts:
        _try("repository", lambda: repository(next(iter(figures.values())), arguments.rounds, _say))
    if "pct" in parts:
        _try("pct", lambda: pct(next(iter(figures.values())), arguments.rounds, _say, only=arguments.only))
    if "firewall" in parts:
        first = next(iter(figures.values()))
        _try("firewall", lambda: firewall(first, arguments.rounds, _say, arguments.only))
    if "upload" in parts:
        first = next(iter(figures.values()))
        _try("upload", lambda: upload(first, arguments.rounds, _say, mib=arguments.upload_mib))
    if "replication" in parts:
        _try("replication", lambda: replication(next(iter(figures.values())), arguments.rounds, _say))
    if "nodes" in parts:
        _other_sizes(next(iter(figures.values())), arguments.rounds, apart)
    for directory, found in figures.items():
        print(f"\n{directory.removesuffix('/bench')} on {arguments.node}, {arguments.rounds} rounds")
        print((render_markdown if arguments.markdown else render)(found.results(), found.missing))
        if found.spent:
            print(f"\n{render_spent(found.spent)}")
        if found.alone:
            print(f"\n{render_alone(found.alone)}")
    _write(arguments, figures, apart, time.monotonic() - begin)
    print(f"\nFigures: {arguments.json}")
    return 0


def _measure(
    figures: dict[str, Figures], lab: Lab, node: Node, parts: set[str], arguments: argparse.Namespace
) -> None:
    others = [each for each in lab.nodes if each.name != node.name]
    rounds = arguments.rounds
    own_lab = arguments.lab is None
    apart = not arguments.together
    with client(node) as operations, round_trip(node) as echo:
        own = next(iter(figures.values()))

        def alone(node: Node) -> None:
            place(lab, apart=apart, measured=node)
            prefer(lab, node)
            calm(lab, _say)

        steps: dict[str, tuple[str, Callable[[], None]]] = {
            "visible": (
                "visibility on another node",
                lambda: measure.visibility(own, echo, node, others[0], rounds, alone),
            ),
            "status": ("pvecm status", lambda: measure.status(own, node, rounds)),
            "token": ("how soon Corosync's token rests", lambda: token(own, lab, node, rounds)),
            "disk": ("bytes written to disk", lambda: measure.disk(own, operations, node, rounds)),
            "writers": ("several writers", lambda: measure.writers(own, operations, rounds)),
            "size": ("10,000 files", lambda: measure.size(own, echo, operations, node, rounds)),
            "join": (
                "joining with 100 MiB",
                lambda: measure.joining(own, echo, operations, others[-1], rounds),
            ),
        }
        if "ops" in parts:
            if own_lab:
                place(lab, apart=apart, measured=node)
                prefer(lab, node)
            sides = [
                Side(
                    directory, found, echo, operations, lambda: used_by_daemons(lab), lambda: calm(lab, _say)
                )
                for directory, found in figures.items()
            ]
            measure.rounds(sides, rounds, only=arguments.only, report=_say)
        for part, (text, step) in steps.items():
            if part in parts:
                _say(text)
                measured = node if part in ("writers", "size") else None
                place(lab, apart=apart and part in QUICK, measured=measured)  # also daemons started anew
                prefer(lab, measured)
                calm(lab, _say)
                _try(part, step)
        if parts & {"disk", "writers", "size", "join"}:
            operations.ask(operation="clean", directory=TREE, count=0)
    if "web" in parts:
        _say("the API and the web interface")
        _try("web", lambda: web(own, lab, node, rounds, _say))


def _try(part: str, step: Callable[[], None]) -> None:
    try:
        step()
    except LabError as error:  # the other figures are worth having
        _say(f"{part} could not be measured: {str(error).strip().splitlines()[-1]}")


def _other_sizes(figures: Figures, rounds: int, apart: bool) -> None:
    """Clusters of other sizes, one after the other."""
    for nodes, line in NODES.items():
        _say(f"{nodes} nodes")
        with measured_cluster(nodes) as lab:
            first = lab.nodes[0]
            with client(first) as operations, round_trip(first) as echo:
                place(lab, apart=apart, measured=first)
                prefer(lab, first)
                measure.created(figures, line, echo, operations, rounds)


def _say(text: str) -> None:
    print(f"  {text}", flush=True)


def _write(arguments: argparse.Namespace, figures: dict[str, Figures], apart: bool, seconds: float) -> None:
    file: Path = arguments.json
    document: dict[str, Any] = {
        "time": int(time.time()),
        "seconds": round(seconds, 1),
        "rounds": arguments.rounds,
        "machine": {
            "kernel": platform.release(),
            "cores": os.cpu_count(),
            "python": platform.python_version(),
            "corosync_apart": apart,
        },
        "directories": {
            directory.removesuffix("/bench"): {
                "lines": as_json(found.results()),
                "values": found.values,
                "round_trips": found.round_trips,
                "missing": found.missing,
                "processor_time": found.spent,
                "by_messages_alone": found.alone,
            }
            for directory, found in figures.items()
        },
    }
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps(document, indent=1, ensure_ascii=False) + "\n")
