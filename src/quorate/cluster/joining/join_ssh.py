"""``pvecm add --use_ssh``: join over SSH, for members without the API (pvecm 1.5.1)."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.base.process.removal import discard_tree
from quorate.base.settings import OWN_JOIN_VERSION
from quorate.base.undo import UndoList
from quorate.cluster.joining import joinlocal
from quorate.cluster.joining.join import JoinRequest, check_version, finish, taken_back_on_failure
from quorate.cluster.joining.joincheck import assert_joinable
from quorate.cluster.joining.node_entry import delnode_by_hand
from quorate.cluster.keys import ssh
from quorate.cluster.links.own_links import resolve_own_links
from quorate.corosync.conf import ConfError, parse
from quorate.corosync.conf_edit import Link
from quorate.node.host import Host
from quorate.node.locks import local_lock

SSH_SECONDS: Final = 60.0
SHOW_CONF: Final = ("cat", "/etc/pve/corosync.conf")


def join_by_ssh(host: Host, request: JoinRequest) -> None:
    """Like join(), over SSH; on failure, the cluster's entry is rolled back with delnode."""
    if request.hostname.startswith("-"):
        raise ClusterError(f"'{request.hostname}' is not a host name")
    with local_lock(host, host.settings.pvecm_lock):
        _join(host, request)


def _join(host: Host, request: JoinRequest) -> None:
    links = resolve_own_links(host, request.links)
    assert_joinable(host, links, force=request.force)
    ssh.setup_sshd(host)
    ssh.setup_root_client(host)
    ssh.setup_shared_keys(host)
    ssh.unlink_known_hosts(host)
    key = host.settings.root_ssh_dir / "id_rsa"
    try:
        host.run(
            ["ssh-copy-id", "-i", str(key), f"root@{request.hostname}"],
            timeout=SSH_SECONDS * 5,
            interactive=True,
        )
    except CommandError as e:
        raise ClusterError(f"unable to copy ssh ID: {e}") from e
    version = _remote_version(host, request.hostname)
    check_version(version)
    undo = UndoList()
    with taken_back_on_failure(host, undo):
        _add_node(host, request, links, version, undo)
        directory = host.settings.state_dir / f".pvecm_add.tmp.{os.getpid()}"
        try:
            authkey, conf = _copy_files(host, request.hostname, directory)
        finally:
            discard_tree(directory)
        joinlocal.install(
            host, authkey, conf, undo, present_conf=lambda: _present_conf(host, request.hostname)
        )
    finish(host)


def _ssh(hostname: str, *command: str) -> list[str]:
    # sshd passes the command to a shell, so quote it.
    return ["ssh", hostname, "-o", "BatchMode=yes", shlex.join(command)]


def _remote_version(host: Host, hostname: str) -> int:
    result = host.run(_ssh(hostname, "pvecm", "apiver"), check=False, timeout=SSH_SECONDS)
    text = result.stdout.strip()
    return int(text) if result.status == 0 and text.isdecimal() else 0


def _add_node(
    host: Host, request: JoinRequest, links: Mapping[int, Link], version: int, undo: UndoList
) -> None:
    command = ["pvecm", "addnode", host.node, "--force", "1"]
    if request.nodeid:
        command += ["--nodeid", str(request.nodeid)]
    if request.votes is not None:
        command += ["--votes", str(request.votes)]
    for number, link in sorted(links.items()):
        command += [f"--link{number}", link.address]
    if not links:
        ip = host.local_ip()
        host.out.line(f"No cluster network links passed explicitly, fallback to local node IP '{ip}'")
        command += ["--link0" if version == 0 else "--new_node_ip", ip]
    if version >= 1:
        command += ["--apiversion", str(OWN_JOIN_VERSION)]
    argv = _ssh(request.hostname, *command)
    if _is_unlisted(host, request.hostname):
        # Register the undo first: the entry may be created even if the response is lost.
        undo.add(
            f"take back the entry of '{host.node}' in the cluster",
            lambda: _delete_node(host, request.hostname),
            by_hand=delnode_by_hand(host.node),
        )
    try:
        host.run(argv, timeout=SSH_SECONDS)
    except CommandError as e:
        host.out.error(e.stderr.rstrip())
        raise ClusterError(f"unable to add node: command failed ({shlex.join(argv)})") from e


def _is_unlisted(host: Host, hostname: str) -> bool:
    """Whether the cluster certainly has no entry of this name, which might be another machine's."""
    shown = host.run(_ssh(hostname, *SHOW_CONF), check=False, timeout=SSH_SECONDS)
    try:
        return shown.status == 0 and host.node not in parse(shown.stdout.encode()).nodes
    except ConfError:
        return False


def _delete_node(host: Host, hostname: str, options: tuple[str, ...] = ("--takeback",)) -> None:
    try:
        host.run(_ssh(hostname, "pvecm", "delnode", host.node, *options), timeout=SSH_SECONDS)
    except CommandError as e:
        if options and "Unknown option" in e.stderr:  # Proxmox VE, or a version before 0.6
            _delete_node(host, hostname, ())
        elif "is not a known host of the cluster" not in e.stderr:
            raise


def _present_conf(host: Host, hostname: str) -> bytes:
    return host.run(_ssh(hostname, *SHOW_CONF), timeout=SSH_SECONDS).stdout.encode()


def _copy_files(host: Host, hostname: str, directory: Path) -> tuple[bytes, bytes]:
    host.out.line("copy corosync auth key")
    directory.mkdir(mode=0o700, parents=True)
    sources = [f"[{hostname}]:/etc/corosync/authkey", f"[{hostname}]:/etc/pve/corosync.conf"]
    try:
        host.run(
            ["rsync", "--rsh=ssh -l root -o BatchMode=yes", "-lpgoq", *sources, str(directory)],
            timeout=SSH_SECONDS,
        )
    except CommandError as e:
        raise ClusterError(f"can't rsync data from host '{hostname}'\n{e}") from e
    return (directory / "authkey").read_bytes(), (directory / "corosync.conf").read_bytes()
