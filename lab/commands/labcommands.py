"""What a person does with a running lab: enter, look, break, heal, end. Thin over lab.Lab."""

from __future__ import annotations

import argparse
import os
import socket
import sys
from contextlib import ExitStack
from pathlib import Path

from lab import record as records
from lab.errors import LabError
from lab.host import require_host
from lab.laboratory import Lab, end_stale_labs
from lab.node import Node
from lab.packages import ensure_packages
from lab.progress import Step
from lab.roots.base import ROOT_PASSWORD
from lab.roots.layer import ROOT

DEMO = "demo"
API_PORT = 8006
LOOPBACK = "127.0.0.1"
"""The password of the nodes is known: nobody but this machine's users may reach them."""
PACKAGES = ROOT / "dist"
"""Where `./dev package` puts the Debian package; plain hosts see it."""
SERVICES = ("pve-cluster", "corosync", "pvedaemon", "pveproxy", "pve-ha-crm", "pve-ha-lrm", "watchdog-mux")
POWER = {
    "on": ("power_on", "switch nodes on"),
    "off": ("power_off", "shut nodes down"),
    "kill": ("power_cut", "cut the power of nodes"),
    "reboot": ("reboot", "reboot nodes"),
    "freeze": ("freeze", "freeze nodes"),
    "thaw": ("thaw", "continue frozen nodes"),
}
"""Command: (method of Node, help)."""


def shell(arguments: argparse.Namespace) -> int:
    node = _node(arguments)
    if arguments.command:
        return node.shell(arguments.command)
    return node.shell()


def logs(arguments: argparse.Namespace) -> int:
    node = _node(arguments)
    units = [] if arguments.all else arguments.unit or SERVICES
    options = [word for unit in units for word in ("-u", unit)]
    if node.is_on:
        return node.shell(["journalctl", "--no-pager", "-q", *options, *(["-f"] if arguments.follow else [])])
    if arguments.follow:
        raise LabError(f"{node.name} is off: there is nothing to follow. Without -f its old log is shown.")
    ensure_packages(["systemd"])  # for journalctl
    sys.stdout.write(node.journal(None, *options))
    return 0


def web(arguments: argparse.Namespace) -> int:
    node = _node(arguments)
    lab = Lab.open(arguments.lab)
    _ = node.init  # raises where it is off
    if not 0 <= arguments.port < 1 << 16:
        raise LabError(f"{arguments.port} is no port: they go to 65535, and 0 lets the machine choose one.")
    try:
        listening = socket.create_server((LOOPBACK, arguments.port))
    except OSError as error:
        reason = os.strerror(error.errno) if error.errno else str(error)
        raise LabError(
            f"Cannot listen on port {arguments.port}: {reason}. Name another one: ./dev web --port N"
        ) from error
    port = listening.getsockname()[1]
    print(
        f"""The web interface of {node.name}: https://{LOOPBACK}:{port}
  user root, realm PAM, password {ROOT_PASSWORD}; the certificate is the cluster's own.
  From elsewhere: ssh -L {port}:{LOOPBACK}:{port} root@THIS-MACHINE, then the same there.
  Ctrl-C ends it.""",
        flush=True,
    )
    listening.set_inheritable(True)
    program = [sys.executable, str(Path(__file__).parents[1] / "network/forward.py"), str(listening.fileno())]
    argv = ["ip", "netns", "exec", lab.record.switch_netns, *program, node.address(), str(API_PORT)]
    os.execvp(argv[0], argv)  # in place of this process: whoever ends it ends all of it


def down(arguments: argparse.Namespace) -> int:
    require_host()
    ended = end_stale_labs()
    for name in records.names() if arguments.all else [arguments.lab]:
        if name in records.names():
            with Step(f"Ending the lab {name}"):
                Lab.open(name).destroy()
            ended.append(name)
    print(f"Ended: {', '.join(sorted(ended))}." if ended else "There is no lab to stop.")
    return 0


def up(arguments: argparse.Namespace) -> int:
    if arguments.plain:
        PACKAGES.mkdir(exist_ok=True)
    lab = Lab(
        arguments.lab,
        nodes=arguments.nodes,
        links=arguments.links,
        keep=True,
        boot=[],
        plain=arguments.plain,
        seen={str(PACKAGES): "/srv/packages"} if arguments.plain else None,
        kernel=arguments.kernel,
        memory=arguments.memory,
        zfs=arguments.zfs,
        ceph=arguments.ceph,
        packages=arguments.package or (),
        release=arguments.release,
    )
    lab.start()  # shows the progress of what it builds on first use
    with ExitStack() as on_failure, Step(f"Booting {arguments.nodes} nodes"):
        on_failure.callback(lab.destroy)
        lab.power_on()
        on_failure.pop_all()
    print(f"The lab {lab.name} is up. Enter a node: ./dev shell --lab {lab.name} n1")
    return 0


def show_list(_: argparse.Namespace) -> int:
    if not records.names():
        print("There is no lab.")
    for name in records.names():
        lab = Lab.open(name)
        stale = "  (left behind; ./dev down removes it)" if lab.record.is_stale() else ""
        print(f"{name}: {lab.record.links} links, {lab.hardware.kernel} kernel{stale}")
        for node in lab.nodes:
            resets = len(node.watchdog_resets())
            note = f"  watchdog resets: {resets}" if resets else ""
            print(f"  {node.name}  {'on ' if node.is_on else 'off'}  {node.address()}{note}")
    return 0


def power(arguments: argparse.Namespace) -> int:
    lab = Lab.open(arguments.lab)
    for name in arguments.node:
        getattr(lab.node(name), arguments.method)()
    return 0


def cut(arguments: argparse.Namespace) -> int:
    Lab.open(arguments.lab).cut(arguments.node, arguments.link)
    return 0


def split(arguments: argparse.Namespace) -> int:
    Lab.open(arguments.lab).split(arguments.groups, arguments.link)
    return 0


def one_way(arguments: argparse.Namespace) -> int:
    Lab.open(arguments.lab).cut_one_way(arguments.source, arguments.destination, arguments.link)
    return 0


def drop(arguments: argparse.Namespace) -> int:
    Lab.open(arguments.lab).drop(arguments.node, arguments.percent, arguments.link)
    return 0


def delay(arguments: argparse.Namespace) -> int:
    Lab.open(arguments.lab).delay(arguments.node, arguments.milliseconds, arguments.jitter, arguments.link)
    return 0


def heal(arguments: argparse.Namespace) -> int:
    Lab.open(arguments.lab).heal(arguments.node, arguments.link)
    return 0


def _node(arguments: argparse.Namespace) -> Node:
    require_host()
    return Lab.open(arguments.lab).node(arguments.node)
