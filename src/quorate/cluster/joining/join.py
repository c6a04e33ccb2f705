"""``pvecm add``: this node joins a cluster over the API of a member (pvecm 3.3 to 3.5).

Every change registers an undo. Until the node is a synchronized member, a failure restores it and rolls back
its entry in the cluster. After that, the error explains how to resume.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from dataclasses import field
from functools import partial
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.base.settings import JOIN_API_VERSION, OWN_JOIN_VERSION
from quorate.base.undo import UndoList, taken_back
from quorate.cfs.errors import CfsError
from quorate.cluster.api_reload import reload_api
from quorate.cluster.joining import joinlocal, node_entry
from quorate.cluster.joining.join_token import JoinToken
from quorate.cluster.joining.joincheck import assert_joinable
from quorate.cluster.joining.joinlocal import JoinSteps
from quorate.cluster.joining.node_entry import Entry, delnode_by_hand
from quorate.cluster.joining.peer import Peer, PeerError
from quorate.cluster.joining.preflight_probes import refuse_if_unreachable
from quorate.cluster.keys import nodefiles, ssh
from quorate.cluster.links.own_links import resolve_own_links
from quorate.cluster.quorum_device.qdevice_update import update_after_join
from quorate.corosync.conf import node_links, parse
from quorate.corosync.conf_edit import Link
from quorate.node.host import Host
from quorate.node.locks import local_lock

OLDEST_CLUSTER: Final = 0
NO_SUCH_METHOD: Final = 501
RESUME: Final = (
    "this node is a member of the cluster now; to finish run 'pvecm updatecerts --force' and then"
    " 'systemctl reload-or-restart pvedaemon pveproxy'"
)


@dataclass(frozen=True, slots=True)
class JoinRequest:
    """Join parameters, excluding the password."""

    hostname: str
    links: Mapping[int, Link] = field(default_factory=dict)
    nodeid: int | None = None
    votes: int | None = None
    force: bool = False


def checked_join(host: Host, request: JoinRequest, peer: Peer, password: str | JoinToken) -> None:
    """Run `join` with the Corosync preflight checks, which ``request.force`` overrides."""
    join(host, request, peer, password, partial(refuse_if_unreachable, host, peer, force=request.force))


def join(
    host: Host,
    request: JoinRequest,
    peer: Peer,
    password: str | JoinToken,
    check: Callable[[Mapping[int, Link]], None] | None = None,
) -> None:
    """Join the peer's cluster. Raises ClusterError; see the module docstring for rollback.

    ``password``: the peer's root password, or a join token, which is consumed. ``check``: a preflight check
    of this node's links, which may raise before anything is changed.
    """
    with local_lock(host, host.settings.pvecm_lock):
        links = resolve_own_links(host, request.links)
        assert_joinable(host, links, force=request.force)
        JoinSteps.LOG_IN.begin()
        host.out.line(f"Establishing API connection with host '{request.hostname}'")
        _login(host, peer, password)
        host.out.line("Login succeeded.")
        host.out.line("check cluster join API version")
        version = _api_version(peer)
        check_version(version)
        with _spent(password):
            if check is not None:
                check(links)
            undo = UndoList()
            with taken_back_on_failure(host, undo):
                authkey, conf = _request_addition(host, request, links, version, peer, undo)
                JoinSteps.TAKE_OVER.begin()
                host.out.line("Join request OK, finishing setup locally")
                joinlocal.install(
                    host,
                    authkey,
                    conf,
                    undo,
                    present_conf=lambda: _present_conf(host, request, links, version, peer),
                )
        finish(host)


def finish(host: Host) -> None:
    """Set up the new member's files and services (pvecm 3.5 from step 6); safe to repeat."""
    try:
        ssh.setup_sshd(host)
        JoinSteps.MAKE_FILES.begin()
        nodefiles.updatecerts(host, force=True, link_known_hosts=True)
        JoinSteps.RESTART.begin()
        host.out.line("generated new node certificate, restart pveproxy and pvedaemon services")
        reload_api(host, "pvedaemon", "pveproxy")
        update_after_join(host)
    except (ClusterError, CfsError, CommandError, OSError) as e:
        raise ClusterError(f"{e}\n{RESUME}") from e
    except BaseException:  # interrupted
        host.out.error(RESUME)
        raise
    host.out.line(f"successfully added node '{host.node}' to cluster.")


def taken_back_on_failure(host: Host, undo: UndoList) -> AbstractContextManager[None]:
    """Run the undo list if the block fails, and report in the error what could not be rolled back."""
    return taken_back(undo, host.out.line, "The join")


@contextmanager
def _spent(password: str | JoinToken) -> Iterator[None]:
    """Add to errors after a token login that a retry needs a new token."""
    try:
        yield
    except ClusterError as e:
        if isinstance(password, JoinToken):
            text = "The join token is used up: get another one with 'pvecm token create' on a member"
            raise ClusterError(f"{e}\n{text}") from e
        raise


def _login(host: Host, peer: Peer, password: str | JoinToken) -> None:
    try:
        if isinstance(password, JoinToken):
            peer.login_with_token(password.token_id, password.secret, host.node)
        else:
            peer.login("root@pam", password)
    except PeerError as e:
        if e.status == NO_SUCH_METHOD:
            raise ClusterError(
                "Remote side is not able to use API for Cluster join!\n"
                "Pass the 'use_ssh' switch or update the remote side."
            ) from e
        raise


def _api_version(peer: Peer) -> int:
    try:
        return int(peer.call("GET", "/cluster/config/apiversion"))
    except (PeerError, ValueError, TypeError):
        return 0


def check_version(version: int) -> None:
    if version < OLDEST_CLUSTER:
        raise ClusterError(
            f"error: incompatible join API version on cluster ({version}), local node has {JOIN_API_VERSION}"
            f" and supports >= {OLDEST_CLUSTER}. Make sure all cluster nodes are up-to-date."
        )


def _request_addition(
    host: Host,
    request: JoinRequest,
    links: Mapping[int, Link],
    version: int,
    peer: Peer,
    undo: UndoList,
) -> tuple[bytes, bytes]:
    form = _form(host, request, links, version)
    JoinSteps.ASK.begin()
    host.out.line("Request addition of this node")
    known, before = _entry_before(peer, host.node)
    if before is not None and request.force:
        node_entry.refuse_if_online(host, peer)
        undo.add(
            f"put back the entry of '{host.node}' in the cluster",
            lambda: node_entry.put_back(peer, host.node, before, version=version),
            by_hand=node_entry.put_back_by_hand(host.node, before),
        )
    elif known and before is None:
        # Register the undo first: the entry may be created even if the response is lost.
        undo.add(
            f"take back the entry of '{host.node}' in the cluster",
            lambda: node_entry.take_back(peer, host.node),
            by_hand=delnode_by_hand(host.node),
        )
    try:
        data = peer.call("POST", f"/cluster/config/nodes/{host.node}", form)
    except PeerError as e:
        # The error may come after the entry was created, e.g. a timeout on the member.
        if not e.sent or (e.status and _is_unchanged(peer, host.node, before)):
            undo.commit()  # not sent, or refused: no entry was created
        host.out.error(f"An error occurred on the cluster node: {e.reason}")
        for key, text in sorted(e.errors.items()):
            host.out.error(f"{'*' if key.startswith('warning') else '!'} {text}")
        raise ClusterError("Cluster join aborted!") from e
    return _admission(host, data)


def _present_conf(
    host: Host, request: JoinRequest, links: Mapping[int, Link], version: int, peer: Peer
) -> bytes:
    """Fetch the cluster's current corosync.conf by repeating the join request.

    Raises ClusterError if the entry's addresses have changed meanwhile, to avoid overwriting them.
    """
    known = parse(host.settings.corosync_conf.read_bytes()).nodes
    listed = node_entry.list_entries(peer)
    entered, present = known.get(host.node), node_entry.named(listed, host.node)
    if present is not None and entered and node_links(present) != node_links(entered):
        raise ClusterError(f"the entry of '{host.node}' was changed in the cluster meanwhile")
    if any(entry.get("node") not in known and entry.get("name") not in known for entry in listed):
        # A Corosync that does not know every member keeps the membership from settling. That blocks all
        # writes in the cluster, including the lock that the request below needs.
        host.run(["systemctl", "stop", "corosync"], timeout=joinlocal.SERVICE_SECONDS)
    form = {**_form(host, request, links, version, say=False), "force": True}
    return _admission(host, peer.call("POST", f"/cluster/config/nodes/{host.node}", form), say=False)[1]


def _form(
    host: Host, request: JoinRequest, links: Mapping[int, Link], version: int, *, say: bool = True
) -> dict[str, object]:
    form: dict[str, object] = {}
    if request.force:
        form["force"] = True
    if request.nodeid:
        form["nodeid"] = request.nodeid
    if request.votes is not None:
        form["votes"] = request.votes
    for number, link in sorted(links.items()):
        priority = "" if link.priority is None else f",priority={link.priority}"
        form[f"link{number}"] = f"{link.address}{priority}"
    if not links:
        ip = host.local_ip()
        form["new_node_ip" if version >= 1 else "link0"] = ip
        if say:
            host.out.line(f"No cluster network links passed explicitly, fallback to local node IP '{ip}'")
    if version >= 1:
        form["apiversion"] = OWN_JOIN_VERSION
    return form


def _entry_before(peer: Peer, node: str) -> tuple[bool, Entry | None]:
    """Return whether the node list could be read, and the node's entry if any."""
    try:
        return True, node_entry.find(peer, node)
    except PeerError:
        return False, None


def _is_unchanged(peer: Peer, node: str, before: Entry | None) -> bool:
    known, now = _entry_before(peer, node)
    return known and now == before


def _admission(host: Host, data: Any, *, say: bool = True) -> tuple[bytes, bytes]:
    """Decode the authkey and config, which are sent as one code point per byte (pvecm 3.4 step 7)."""
    try:
        authkey = str(data["corosync_authkey"]).encode("latin-1")
        conf = str(data["corosync_conf"]).encode("latin-1")
        warnings = [str(text) for text in data.get("warnings") or ()]
    except (KeyError, TypeError, AttributeError, UnicodeEncodeError) as e:
        raise ClusterError(
            "the cluster's answer to the join request is not as expected, join aborted!"
        ) from e
    for text in warnings if say else ():
        host.out.error(f"cluster: {text}")
    return authkey, conf
