"""Setting up a QDevice, with pretended commands (pvecm 5.1)."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError, Result
from quorate.cluster.quorum_device import qdevice_setup, qdevice_update
from quorate.corosync.conf import parse, to_text
from quorate.corosync.conf_edit import remove_node
from tests.support.cluster.qdevice_node import CONF, START, Reloading, node as node
from tests.unit.cluster.joinstand import Node


def set_up(
    node: Node, *, after: float = 0, state: str = "Connected", without: str | None = None
) -> Reloading:
    commands = Reloading(node.time, after)
    commands.state = state
    commands.without |= {without} if without else set()
    qdevice_setup.setup(replace(node.host, run=commands), "10.0.0.9", force=False)
    return commands


def test_the_daemons_are_started_when_corosync_knows_the_device(node: Node) -> None:
    """It reads the file a second after it was written: a daemon started before ends at once."""
    commands = set_up(node, after=1.5)
    started = [line.split("@")[-1] for line in commands.called if line.endswith(START)]
    assert started == [f"10.0.0.1 {START}", f"10.0.0.2 {START}"]
    device = parse(node.settings.cluster_conf.read_bytes()).quorum["device"]
    net = {"tls": "on", "host": "10.0.0.9", "algorithm": "ffsplit"}
    assert device == {"model": "net", "votes": "1", "net": net}


def test_no_node_keeps_certificates_of_an_earlier_server(node: Node) -> None:
    """corosync-qdevice-net-certutil leaves a store alone that is there."""
    called = [line.split("@")[-1] for line in set_up(node).called]
    for address in ("10.0.0.1", "10.0.0.2"):
        made = next(
            number
            for number, line in enumerate(called)
            if f"{address} corosync-qdevice-net-certutil -i" in line
        )
        assert f"{address} rm -rf /etc/corosync/qdevice" in called[:made]


def test_a_corosync_that_never_takes_the_device_over_is_named(node: Node) -> None:
    with pytest.raises(ClusterError, match=r"^node 'n1': corosync has not taken over the QDevice after 30 s"):
        set_up(node, after=1e9)
    assert node.time.passed == pytest.approx(qdevice_setup.RELOAD_SECONDS, abs=1)
    assert "device" not in parse(node.settings.cluster_conf.read_bytes()).quorum


def test_a_server_that_does_not_run_is_named_and_everything_is_taken_back(node: Node) -> None:
    with pytest.raises(ClusterError, match=r"does not reach corosync-qnetd at 10\.0\.0\.9.*enable --now"):
        set_up(node, state="Connect failed")
    assert "device" not in parse(node.settings.cluster_conf.read_bytes()).quorum
    assert node.said.out[-2:] == [
        "undo: remove the QDevice from the configuration",
        "undo: remove the QDevice's certificates",
    ]
    set_up(node)  # nothing is left in its way


@pytest.mark.parametrize(
    ("without", "text"),
    [
        ("root@10.0.0.1 ", r"^the package corosync-qdevice is missing on n1: run 'apt install"),
        ("-lroot 10.0.0.9", r"^the package corosync-qnetd is missing on 10\.0\.0\.9: run 'apt install"),
    ],
)
def test_a_missing_package_is_noticed_before_anything_is_changed(node: Node, without: str, text: str) -> None:
    with pytest.raises(ClusterError, match=text):
        set_up(node, without=without)
    assert node.settings.cluster_conf.read_bytes() == CONF
    assert node.said.out == []


def test_a_server_that_has_another_cluster_of_this_name_is_refused(node: Node) -> None:
    def run(argv: Sequence[str], **options: Any) -> Result:
        if argv[-1] == "corosync-qnetd-tool -l -c lab":
            return Result(0, 'Cluster "lab":\n    Algorithm:\t\tFifty-Fifty split\n')
        return commands(argv, **options)

    commands = Reloading(node.time, 0)
    with pytest.raises(ClusterError, match=r"^10\.0\.0\.9 already serves another cluster named 'lab'"):
        qdevice_setup.setup(replace(node.host, run=run), "10.0.0.9", force=False)
    assert node.settings.cluster_conf.read_bytes() == CONF


def test_with_an_odd_number_of_nodes_it_must_be_wanted(node: Node) -> None:
    conf = remove_node(parse(CONF), "n1")
    node.settings.cluster_conf.write_bytes(to_text(conf))
    (node.settings.mountpoint / ".members").write_text(
        '{"nodename": "n2", "version": 1, "nodelist": {"n2": {"id": 2, "online": 1, "ip": "10.0.0.2"}}}'
    )
    with pytest.raises(ClusterError, match="To set it up all the same add '--force'"):
        qdevice_setup.setup(node.host, "10.0.0.9", force=False)


def test_a_second_device_is_refused_at_once(node: Node) -> None:
    set_up(node)
    with pytest.raises(ClusterError, match=r"^QDevice already configured! Run 'pvecm qdevice remove' first$"):
        set_up(node)


def test_who_comes_second_leaves_the_device_of_the_first(node: Node) -> None:
    """Two administrators at once, on two nodes."""
    commands = Reloading(node.time, 0)
    conf = node.settings.cluster_conf

    def other() -> None:
        conf.write_bytes(to_text(qdevice_setup.with_device(parse(conf.read_bytes()), "10.0.0.8", "ffsplit")))

    commands.on["corosync-qdevice-net-certutil -r -n lab"] = other
    with pytest.raises(ClusterError, match="already configured"):
        qdevice_setup.setup(replace(node.host, run=commands), "10.0.0.9", force=False)
    assert "device" in parse(conf.read_bytes()).quorum
    assert "rm -rf" not in commands.called[-1]


def test_a_server_that_would_ask_for_a_password_is_named(node: Node) -> None:
    """A task of the API cannot type one."""

    def refuse(argv: Sequence[str], **_: object) -> Result:
        assert "BatchMode=yes" in argv
        return Result(255, "", "root@10.0.0.9: Permission denied (publickey,password).\n")

    with pytest.raises(ClusterError, match=r"Permission denied.*Run 'ssh-copy-id root@10\.0\.0\.9'"):
        qdevice_setup.require_login(replace(node.host, run=refuse), "10.0.0.9")
    qdevice_setup.require_login(node.host, "10.0.0.9")


def test_the_last_node_has_the_vote_until_the_device_is_out(node: Node) -> None:
    """It is half of all: without it nothing could be written."""
    stop = "systemctl stop corosync-qdevice"
    for nodes, is_stopped_first in ((2, True), (1, False)):
        set_up(node)
        if nodes == 1:
            alone = remove_node(parse(node.settings.cluster_conf.read_bytes()), "n1")
            node.settings.cluster_conf.write_bytes(to_text(alone))
        commands = Reloading(node.time, 0)
        qdevice_setup.remove(replace(node.host, run=commands))
        called = [line for line in commands.called if stop in line or line.startswith("corosync -t")]
        assert (stop in called[0]) == is_stopped_first
        assert any(stop in line for line in called)
        assert "device" not in parse(node.settings.cluster_conf.read_bytes()).quorum


def test_a_removal_that_broke_off_goes_on(node: Node) -> None:
    """Certificates that are left would keep the next setup from beginning."""
    set_up(node)
    node.settings.qdevice_store.mkdir(parents=True)
    clear = "rm -rf /etc/corosync/qdevice"
    commands = Reloading(node.time, 0)

    def run(argv: Sequence[str], **options: Any) -> Result:
        if argv[-1] == clear:
            raise CommandError(argv, "got timeout")
        return commands(argv, **options)

    with pytest.raises(ClusterError, match="got timeout"):
        qdevice_setup.remove(replace(node.host, run=run))
    assert "device" not in parse(node.settings.cluster_conf.read_bytes()).quorum
    qdevice_setup.remove(replace(node.host, run=commands))
    assert [line.split("@")[-1] for line in commands.called if clear in line] == [
        f"10.0.0.1 {clear}",
        f"10.0.0.2 {clear}",
    ]
    node.settings.qdevice_store.rmdir()
    with pytest.raises(ClusterError, match="No QDevice configured"):
        qdevice_setup.remove(node.host)


def test_a_removal_goes_on_for_nodes_behind_this_one(node: Node) -> None:
    """This one's certificates tell that something is left: they go last."""
    set_up(node)
    clear = "rm -rf /etc/corosync/qdevice"
    cleared: list[str] = []

    def run(argv: Sequence[str], **options: Any) -> Result:
        if argv[-1] == clear:
            cleared.append(argv[-2])
            raise CommandError(argv, "got timeout")
        return Result(0)

    with pytest.raises(ClusterError, match="got timeout"):
        qdevice_setup.remove(replace(node.host, run=run, node="n1"))
    assert cleared == ["root@10.0.0.2"]


class Joined(Reloading):
    """n2 has just joined: it has no certificate of the QDevice."""

    def __call__(self, argv: Sequence[str], **options: object) -> Result:
        result = super().__call__(argv, **options)  # type: ignore[arg-type]
        if argv[-1] == qdevice_update.LOOK:
            has = "root@10.0.0.1" in argv
            return Result(0, f"{qdevice_update.STORE}/cert9.db\nactive\n" if has else "inactive\n")
        if argv[-1] == qdevice_update.EXPORT:
            return Result(0, f"{PEM}\nQUJD\nREVG\n")
        return result


PEM = "-----BEGIN CERTIFICATE-----\nx\n-----END CERTIFICATE-----"


def test_a_node_that_joined_gets_the_certificate_from_another_one(node: Node) -> None:
    set_up(node)
    commands = Joined(node.time, 0)
    qdevice_update.update(replace(node.host, run=commands))
    changed = [line.split("@")[-1] for line in commands.called if "certutil -" in line or "enable" in line]
    assert [line.split(" /")[0] for line in changed if "certutil -L" not in line] == [
        "10.0.0.2 corosync-qdevice-net-certutil -i -c",
        "10.0.0.2 corosync-qdevice-net-certutil -m -c",
        "10.0.0.2 systemctl enable --now corosync-qdevice",
    ]


@pytest.mark.parametrize("status", [0, 255])
def test_a_store_counts_with_the_clusters_certificate_in_it(tmp_path: Path, status: int) -> None:
    (tmp_path / "cert9.db").touch()
    for name, code in (("certutil", status), ("systemctl", 3)):
        (tmp_path / name).write_text(f"#!/bin/sh\nexit {code}\n")
        (tmp_path / name).chmod(0o755)
    look = qdevice_update.LOOK.replace(qdevice_update.STORE, str(tmp_path))
    path = f"{tmp_path}:/usr/bin:/bin"
    said = subprocess.run(["/bin/sh", "-c", look], env={"PATH": path}, capture_output=True, text=True)
    assert (str(tmp_path) in said.stdout) == (status == 0)


def test_an_update_that_broke_off_goes_on(node: Node) -> None:
    """The store is made first, and left alone by the next attempt."""
    set_up(node)
    commands = Joined(node.time, 0)
    qdevice_update.update(replace(node.host, run=commands))
    called = [line.split("@")[-1] for line in commands.called]
    made = next(number for number, line in enumerate(called) if "certutil -i" in line)
    assert called[made - 1] == "10.0.0.2 rm -rf /etc/corosync/qdevice"


def test_a_join_does_not_fail_by_the_qdevice(node: Node) -> None:
    qdevice_update.update_after_join(node.host)
    assert node.said.err == []
    set_up(node)
    commands = Joined(node.time, 0)
    commands.without.add("10.0.0.2")
    qdevice_update.update_after_join(replace(node.host, run=commands))
    # Certificates of an earlier cluster would pass for this one's
    assert commands.called[0].endswith("disable --now corosync-qdevice; rm -rf /etc/corosync/qdevice")
    assert "apt install corosync-qdevice" in node.said.err[-1]
    assert "run 'pvecm qdevice update'" in node.said.err[-1]
