"""Forming a cluster the way a person does, with pvecm in the nodes. Used by the demo and the tests."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from lab.handmade import RESTS_AFTER, TEST_TOKEN, wait_quorate
from lab.laboratory import Lab
from lab.node import Node
from lab.record import address
from lab.roots.base import ROOT_PASSWORD
from lab.waiting import wait_for

CREATE_SECONDS = 120.0  # makes RSA keys of 4096 bits, on a machine that may be busy
JOIN_SECONDS = 180.0
READY_SECONDS = 60.0


def form_cluster(
    lab: Lab,
    names: Sequence[str] | None = None,
    *,
    cluster: str = "lab",
    links: int | None = None,
    token: int | None = TEST_TOKEN,
    resting: bool = False,
    at_once: bool = False,
    report: Callable[[str], None] = lambda text: None,
) -> None:
    """Create a cluster on the first of these nodes (None: all) and join the others over the API.

    ``links``: how many it uses (None: all). ``token`` in ms replaces corosync's default, which makes
    membership changes quick (None: as pvecm writes it); nodes with their own kernel always get a long one.
    ``resting``: the default token rests as soon as a replaced one, which halves Corosync's idle CPU time.
    ``at_once``: all but two join at the same time.
    Returns when every node is quorate with all, and its /etc/pve can be written.
    """
    members = [lab.node(name) for name in names or lab.record.node_names()]
    first = members[0]
    used = links or len(lab.links)
    report(f"pvecm create {cluster} on {first.name}")
    create(first, cluster, links=used)
    token = first.required_token or token
    if token is not None:
        set_token(first, token)
    elif resting:
        set_totem(first, seqno_unchanged_const=RESTS_AFTER)

    def add(node: Node) -> None:
        report(f"pvecm add {first.address()} on {node.name}")
        join(node, first, links=used)

    for node in members[1:2]:
        add(node)  # until it is there, a cluster of one has no quorum, and lets nobody else in
    with ThreadPoolExecutor(max_workers=len(members) if at_once else 1) as pool:
        list(pool.map(add, members[2:]))
    wait_quorate(members)
    for node in members:
        wait_writable(node)


def wait_started(members: Sequence[Node]) -> None:
    """Wait until a cluster that was switched on is as ``form_cluster`` leaves it, and every API answers."""
    wait_quorate(members)
    for node in members:
        wait_mounted(node)
        wait_writable(node)
        wait_api(node)


def create(node: Node, cluster: str, *, links: int) -> None:
    """pvecm create; returns when the node's file system is writable and its API answers."""
    wait_mounted(node)
    wait_api(node)  # or it restarts the file system under a service that is just starting
    node.run(["pvecm", "create", cluster, *link_options(node, links)], timeout=CREATE_SECONDS)
    wait_quorate([node])
    wait_writable(node)
    wait_api(node)


def join(node: Node, peer: Node, *, links: int) -> str:
    """pvecm add over the API with the peer's fingerprint; what it printed."""
    wait_mounted(node)
    wait_api(node)
    wait_api(peer)
    argv = ["pvecm", "add", peer.address(), "--fingerprint", fingerprint(peer), *link_options(node, links)]
    return node.run(argv, input=f"{ROOT_PASSWORD}\n", timeout=JOIN_SECONDS).stdout


def link_options(node: Node, links: int) -> list[str]:
    return [word for link in range(links) for word in (f"--link{link}", address(node.name, link))]


def fingerprint(node: Node) -> str:
    """SHA-256 of the certificate that the node's API shows, as `pvecm add --fingerprint` takes it."""
    file = f"/etc/pve/nodes/{node.name}/pve-ssl.pem"
    return (
        node.run(["openssl", "x509", "-in", file, "-noout", "-fingerprint", "-sha256"])
        .stdout.strip()
        .partition("=")[2]
    )


def set_token(node: Node, token: int) -> None:
    """Give the cluster another totem token (ms), which rests soon."""
    set_totem(node, token=token, token_coefficient=0, seqno_unchanged_const=RESTS_AFTER)


def set_totem(node: Node, **options: int) -> None:
    """Set options of the section `totem`, as the manual says: edit a copy, count up, move it."""
    text = node.read_file("/etc/pve/corosync.conf")
    text = re.sub(r"config_version: (\d+)", lambda found: f"config_version: {int(found[1]) + 1}", text)
    text = re.sub(rf"\n *({'|'.join(options)}): .*", "", text)
    lines = "".join(f"  {name}: {value}\n" for name, value in options.items())
    node.write_file("/etc/pve/corosync.conf.new", text.replace("totem {\n", f"totem {{\n{lines}"))
    node.run(["mv", "/etc/pve/corosync.conf.new", "/etc/pve/corosync.conf"])
    for name, value in options.items():
        key = f"runtime.config.totem.{name}"
        if name != "token_coefficient":  # goes into the token
            wait_for(
                lambda key=key, value=value: (  # type: ignore[misc]
                    f"= {value}\n" in node.run(["corosync-cmapctl", "-g", key], check=False).stdout
                ),
                timeout=READY_SECONDS,
                slowness=node.slowness,
                what=f"corosync on {node.name} to use {name} {value}",
            )


def wait_mounted(node: Node) -> None:
    wait_for(
        lambda: node.run(["mountpoint", "-q", "/etc/pve"], check=False).returncode == 0,
        timeout=READY_SECONDS,
        slowness=node.slowness,
        what=f"/etc/pve to be mounted on {node.name}",
        seen=lambda: node.journal("pve-cluster", "-n", "20"),
    )


def is_writable(node: Node) -> bool:
    """Whether a file can be made in the mounted /etc/pve; it is removed again."""
    probe = f"/etc/pve/.probe-{node.name}"
    script = f"grep -q ' /etc/pve ' /proc/mounts && echo > {probe} && rm {probe}"
    return node.run(["sh", "-c", script], check=False).returncode == 0


def wait_writable(node: Node, *, timeout: float = READY_SECONDS) -> None:
    wait_for(
        lambda: is_writable(node),
        timeout=timeout,
        slowness=node.slowness,
        what=f"/etc/pve on {node.name} to be writable",
        seen=lambda: node.journal("pve-cluster", "-n", "20"),
    )


def wait_read_only(node: Node, *, timeout: float = READY_SECONDS) -> None:
    """Wait until the node's file system has lost its quorum.

    Looks at a directory's mode bits (core 1.9) and not by trying to write: a write on the very brink would be
    delivered without quorum, which throws the node out of the group with a warning.
    """
    wait_for(
        lambda: not int(node.run(["stat", "-c", "%a", "/etc/pve/nodes"]).stdout, 8) & 0o222,
        timeout=timeout,
        slowness=node.slowness,
        what=f"/etc/pve on {node.name} to be read-only",
    )


def wait_api(node: Node) -> None:
    """Wait until the node's API answers and has its certificate in the cluster's directory.

    Its port is open before: connections wait there until a worker has loaded everything.
    """
    answers = f"curl --silent --insecure --max-time {10 * node.slowness} --output /dev/null"
    answers += f" https://{node.address()}:8006/"
    test = f"test -s /etc/pve/nodes/{node.name}/pve-ssl.pem && {answers}"
    wait_for(
        lambda: node.run(["sh", "-c", test], check=False).returncode == 0,
        timeout=READY_SECONDS,
        slowness=node.slowness,
        what=f"the API of {node.name} to answer",
        seen=lambda: node.journal("pveproxy", "-n", "20"),
    )
