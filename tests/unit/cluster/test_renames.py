"""Other names for nodes and clusters: what carries them, and what must not be taken for them."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from quorate.base.errors import ClusterError
from quorate.cluster import cluster_rename, node_rename
from quorate.cluster.links.link_plan import plan_addresses
from quorate.cluster.node_rename import Names, Part, listed_name, parts
from quorate.cluster.removal import node_references
from quorate.corosync.conf import parse, to_text
from quorate.corosync.conf_edit import raise_version, rename_cluster, rename_node
from quorate.node.rename import has_host, in_hosts, in_names, in_postfix
from quorate.rrd.rename import rename_node as rename_files
from tests.unit.cluster.joinstand import Node

CONF = b"""totem {
  cluster_name: lab
  config_version: 4
}
nodelist {
  node {
    # with the tape drive
    name: n3
    nodeid: 3
    ring0_addr: 10.0.0.3
  }
  node {
    ring0_addr: 10.0.0.4
    nodeid: 4
  }
}
quorum {
  provider: corosync_votequorum
}
"""


def test_a_nodes_section_keeps_its_lines() -> None:
    changed = raise_version(rename_node(parse(CONF), "n3", "db-1"))
    assert to_text(changed) == CONF.replace(b"name: n3", b"name: db-1").replace(b"version: 4", b"version: 5")


def test_a_node_without_a_name_gets_one() -> None:
    changed = parse(to_text(rename_node(parse(CONF), "10.0.0.4", "n4")))
    assert {name: node["nodeid"] for name, node in changed.nodes.items()} == {"n3": "3", "n4": "4"}


def test_the_clusters_name() -> None:
    assert to_text(rename_cluster(parse(CONF), "prod")) == CONF.replace(b"name: lab", b"name: prod")


HOSTS = """127.0.0.1\tlocalhost
10.0.0.3  n3.lab n3 n3-storage  # n3 has the tape drive
10.0.0.33 n33 big.n3
3 3
"""


@pytest.mark.parametrize(
    ("old", "new", "line", "expected"),
    [
        ("n3", "db", 1, "10.0.0.3  db.lab db n3-storage  # n3 has the tape drive"),
        ("N3", "db", 1, "10.0.0.3  db.lab db n3-storage  # n3 has the tape drive"),
        ("n33", "db", 2, "10.0.0.33 db big.n3"),
        ("3", "db", 3, "3 db"),
    ],
)
def test_the_hosts_file(old: str, new: str, line: int, expected: str) -> None:
    before, after = HOSTS.splitlines(), in_hosts(HOSTS, old, new).splitlines()
    assert after[line] == expected
    assert [number for number in range(4) if before[number] != after[number]] == [line]


def test_whether_a_hosts_file_has_a_name() -> None:
    assert has_host(HOSTS, "N3")
    assert not has_host(HOSTS, "tape")


def test_postfix_says_it_only_where_it_names_the_host() -> None:
    text = "myhostname=n3.lab\nmydestination = $myhostname, n3\nrelayhost = n3.mail\n"
    assert (
        in_postfix(text, "n3", "db")
        == "myhostname=db.lab\nmydestination = $myhostname, db\nrelayhost = n3.mail\n"
    )
    assert in_names("n3.lab\n", "n3", "db") == "db.lab\n"


@pytest.mark.parametrize(
    ("path", "before", "after"),
    [
        (
            "storage.cfg",
            "nfs: n3\n\tnodes n1, n3\r\n\tserver n3\n",
            "nfs: n3\n\tnodes n1, db\r\n\tserver n3\n",
        ),
        ("storage.cfg", "dir: a\n\tnodes: N3,n1\n", "dir: a\n\tnodes: db,n1\n"),
        (
            "jobs.cfg",
            "vzdump: n3\n\tnode n3\n\tcomment node n3\n",
            "vzdump: n3\n\tnode db\n\tcomment node n3\n",
        ),
        (
            "vzdump.cron",
            "0 2 * * 6 root vzdump --node n3 --storage n3\n0 3 * * 6 root vzdump --node=n33\n",
            "0 2 * * 6 root vzdump --node db --storage n3\n0 3 * * 6 root vzdump --node=n33\n",
        ),
        (
            "replication.cfg",
            "local: 100-0\n\tsource n3\n\ttarget n33\n",
            "local: 100-0\n\tsource db\n\ttarget n33\n",
        ),
        ("ha/groups.cfg", "group: g\n\tnodes n1:2,n3:1\n", "group: g\n\tnodes n1:2,db:1\n"),
        ("ha/rules.cfg", "node-affinity: a\n\tnodes n3\n", "node-affinity: a\n\tnodes db\n"),
        ("user.cfg", "acl:1:/nodes/n3:@n3:Helper:\n", "acl:1:/nodes/db:@n3:Helper:\n"),
        (
            "user.cfg",
            "acl:1:/nodes/n3/x:a:B:\nacl:1:/nodes/n33:a:B:\n",
            "acl:1:/nodes/db/x:a:B:\nacl:1:/nodes/n33:a:B:\n",
        ),
        (
            "user.cfg",
            "\ufeffacl: 1 :/nodes/n3:n3@pve:B:\r\n acl:1: nodes/n3//n3/ :a:B:\nacl:yes:/nodes/n3\n",
            "\ufeffacl: 1 :/nodes/db:n3@pve:B:\r\n acl:1: /nodes/db/n3 :a:B:\nacl:yes:/nodes/db\n",
        ),
        (
            "user.cfg",
            "#acl:1:/nodes/n3:a:B:\nacl:1:/vms/n3:a:B:\nacl:1:/nodes/n3 ä:a:B:\npool:nodes/n3:n3:::\n",
            "#acl:1:/nodes/n3:a:B:\nacl:1:/vms/n3:a:B:\nacl:1:/nodes/n3 ä:a:B:\npool:nodes/n3:n3:::\n",
        ),
        ("mapping/pci.cfg", "gpu\n\tmap id=1,node=n3,path=0\n", "gpu\n\tmap id=1,node=db,path=0\n"),
        ("sdn/zones.cfg", "evpn: z\n\texitnodes n3,n1\n", "evpn: z\n\texitnodes db,n1\n"),
        (
            "priv/authorized_keys",
            "ssh-rsa A root@n3\nssh-rsa B me@n3\n",
            "ssh-rsa A root@db\nssh-rsa B me@n3\n",
        ),
        ("priv/known_hosts", "n1 ssh-rsa A\nn3 ssh-rsa B\n", "n1 ssh-rsa A\n"),
        ("ceph.conf", "[mon.n3]\n", "[mon.n3]\n"),
    ],
)
def test_files_of_the_cluster(path: str, before: str, after: str) -> None:
    assert node_references.rename(path, before, "n3", "db") == after


def names(**changed: object) -> Names:
    usual: dict[str, object] = {
        "old": "n3",
        "new": "db",
        "listed": "n3",
        "host": "n3",
        "guests": 2,
        "has_directory": True,
        "references": ("storage.cfg",),
    }
    return Names(**(usual | changed))  # type: ignore[arg-type]


def test_only_what_has_the_old_name_is_changed() -> None:
    assert list(parts(names(has_ceph=True))) == list(Part)
    assert Part.CEPH not in parts(names())
    assert parts(names())[Part.FILES] == "Move 2 guests and other files from nodes/n3 to nodes/db"
    # It stopped when the host had its new name
    left = parts(names(listed="db", host="db", references=()))
    assert list(left) == [Part.CERTIFICATE, Part.FILES, Part.OTHERS, Part.SERVICES]


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("n3", "n3", "is called 'n3' already"),
        ("n3", "10.0.0.4", "'10.0.0.4' is another member"),
        ("n7", "n8", "'n7' is no member: there are 10.0.0.4, n3"),
    ],
)
def test_names_that_cannot_be_changed(old: str, new: str, problem: str) -> None:
    with pytest.raises(ClusterError, match=problem):
        listed_name(parse(CONF), old, new)


def test_a_cluster_with_a_qdevice_keeps_its_name() -> None:
    with_device = parse(CONF + b"quorum {\n  device {\n    model: net\n  }\n}\n")
    assert "run 'pvecm qdevice remove' first" in (cluster_rename.refusal(with_device, "prod") or "")
    assert cluster_rename.refusal(parse(CONF), "prod") is None
    assert cluster_rename.refusal(parse(CONF), "lab") == "the cluster is called 'lab' already"


def test_the_history_moves(tmp_path: Path) -> None:
    for name in ("pve-node-9.0/n3", "pve-storage-9.0/n3/local", "pve-storage-9.0/n1/local", "pve-vm-9.0/3"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(name)
    (tmp_path / "pve-node-9.0/db").write_text("of the last minute")
    assert rename_files(tmp_path, tmp_path / "no.sock", "n3", "db") == 2
    found = {
        str(path.relative_to(tmp_path)): path.read_text() for path in tmp_path.rglob("*") if path.is_file()
    }
    assert found == {
        "pve-node-9.0/db": "pve-node-9.0/n3",
        "pve-storage-9.0/db/local": "pve-storage-9.0/n3/local",
        "pve-storage-9.0/n1/local": "pve-storage-9.0/n1/local",
        "pve-vm-9.0/3": "pve-vm-9.0/3",
    }
    assert rename_files(tmp_path, tmp_path / "no.sock", "n3", "db") == 0


# -- on a node ----------------------------------------------------------------------------------------------


@pytest.fixture
def node(tmp_path: Path) -> Node:
    """n2, with VM 100, in a cluster with n1."""
    found = Node(tmp_path)
    mount = found.settings.mountpoint
    found.settings.cluster_conf.write_bytes(CONF.replace(b"n3", b"n2").replace(b"10.0.0.3", b"10.0.0.2"))
    (mount / ".vmlist").write_text(
        '{"version": 1, "ids": {"100": {"node": "n2", "type": "qemu", "version": 1}}}'
    )
    (mount / "nodes/n2/qemu-server").mkdir(parents=True)
    (mount / "nodes/n2/qemu-server/100.conf").write_text("memory: 64\n")
    (mount / "nodes/n2/pve-ssl.pem").write_text("of n2")
    (mount / "nodes/n2/host.fw").write_text("[OPTIONS]\n")
    (mount / "storage.cfg").write_text("dir: a\n\tpath /a\n\tnodes n2\n")
    return found


def test_the_plan_of_a_node(node: Node) -> None:
    plan = node_rename.plan(node.host, "n2", "db")
    assert plan.titles == [
        "Enter 'db' in corosync.conf",
        "Give the host its new name and restart the cluster file system",
        "Make a new certificate and SSH entries",
        "Move 1 guests and other files from nodes/n2 to nodes/db",
        "Change the name in storage.cfg",
        "Tell the other nodes, for /etc/hosts and the usage history",
        "Restart the API",
    ]


def test_names_in_the_wrong_order_look_like_a_rename_that_goes_on(node: Node) -> None:
    assert node_rename.plan(node.host, "n2", "db").warnings == []
    (warning,) = node_rename.plan(node.host, "db", "n2").warnings
    assert "called 'n2' already" in warning
    assert "run 'pvecm node rename n2 db'" in warning


def test_a_change_of_an_address_is_finished_first(node: Node) -> None:
    """Afterwards nobody would know the node's address on the link that is to come back."""
    conf = node.settings.cluster_conf
    begun = plan_addresses(parse(conf.read_bytes()), "n2", {0: "10.9.0.2"}, {}).steps[0].conf
    conf.write_bytes(to_text(begun))
    with pytest.raises(ClusterError, match=r"go on with 'pvecm node readdress n2 --link0 10\.9\.0\.2'"):
        node_rename.plan(node.host, "n2", "db")


def test_guests_of_ha_keep_a_node_from_being_renamed(node: Node) -> None:
    (node.settings.mountpoint / "ha").mkdir()
    (node.settings.mountpoint / "ha/resources.cfg").write_text("vm: 100\n\tstate started\n")
    with pytest.raises(ClusterError, match="HA manages vm:100 on this node"):
        node_rename.plan(node.host, "n2", "db")


def test_ignored_ha_resource_does_not_block_a_rename(node: Node) -> None:
    without_ha = node_rename.plan(node.host, "n2", "db")
    (node.settings.mountpoint / "ha").mkdir()
    (node.settings.mountpoint / "ha/resources.cfg").write_text("vm: 100\n\tstate ignored\n")
    assert node_rename.plan(node.host, "n2", "db").titles == without_ha.titles


def test_files_that_notepad_saved_are_seen_as_well(node: Node) -> None:
    mount = node.settings.mountpoint
    (mount / "storage.cfg").write_text("dir: a\r\n\tpath /a\r\n\tnodes n2\r\n", encoding="utf-16", newline="")
    assert "Change the name in storage.cfg" in node_rename.plan(node.host, "n2", "db").titles
    (mount / "ha").mkdir()
    (mount / "ha/resources.cfg").write_text("vm: 100\n", encoding="utf-16")
    with pytest.raises(ClusterError, match="HA manages vm:100 on this node"):
        node_rename.plan(node.host, "n2", "db")


def test_a_name_that_another_node_had_is_refused(node: Node) -> None:
    (node.settings.mountpoint / "nodes/db").mkdir()
    (node.settings.mountpoint / "nodes/db/config").write_text("description: x\n")
    with pytest.raises(
        ClusterError, match="has files of another node that was called so: see 'pvecm delnode db"
    ):
        node_rename.plan(node.host, "n2", "db")
    # After a rename that stopped they are its own
    (node.settings.mountpoint / "nodes/db/ssh_known_hosts").write_text("db ssh-rsa HOSTKEY\n")
    assert node_rename.plan(node.host, "n2", "db")


def test_a_node_does_not_take_over_the_guests_of_one_that_was_removed(node: Node) -> None:
    """They may still run there. After a rename that stopped it looks the same, but for the SSH key."""
    gone = node.settings.mountpoint / "nodes/n9"
    gone.mkdir()
    (gone / "ssh_known_hosts").write_text("n9 ssh-rsa ANOTHER\n")
    with pytest.raises(ClusterError, match="'n9' was another node"):
        node_rename.plan(node.host, "n9", "n2")
    (gone / "ssh_known_hosts").write_text("n9 ssh-rsa HOSTKEY\n")
    assert node_rename.plan(node.host, "n9", "n2")


def test_a_name_in_capitals_is_still_the_nodes(node: Node) -> None:
    mount = node.settings.mountpoint
    (mount / "priv").mkdir(exist_ok=True)
    (mount / "priv/authorized_keys").write_text("ssh-rsa A root@n2\n")
    (mount / "priv/known_hosts").write_text("n2 ssh-rsa HOSTKEY\n")
    plan = node_rename.plan(node.host, "n2", "N2")
    assert "Change the name in priv/authorized_keys, storage.cfg" in plan.titles
    node_rename._change_references(node.host, "n2", "N2")
    assert (mount / "priv/authorized_keys").read_text() == "ssh-rsa A root@N2\n"
    assert (mount / "priv/known_hosts").read_text() == "n2 ssh-rsa HOSTKEY\n"
    assert "nodes N2" in (mount / "storage.cfg").read_text()
    assert node.said.err == []


def test_files_move_but_for_those_about_the_name(node: Node) -> None:
    nodes = node.settings.mountpoint / "nodes"
    (nodes / "db/qemu-server").mkdir(parents=True)
    (nodes / "db/pve-ssl.pem").write_text("of db")
    (nodes / "n2/ssh_root_key.pub").write_text("ssh-rsa A root@n2")
    node_rename.move_files(node.host, "n2", "db")
    found = {str(path.relative_to(nodes)): path.read_text() for path in nodes.rglob("*") if path.is_file()}
    assert found == {
        "db/qemu-server/100.conf": "memory: 64\n",
        "db/pve-ssl.pem": "of db",
        "db/host.fw": "[OPTIONS]\n",
    }
    assert not (nodes / "n2").exists()


def test_firewall_rules_exist_under_the_new_name_before_the_host_takes_it(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes, seen = node.settings.mountpoint / "nodes", []
    monkeypatch.setattr(
        node_rename, "_set_host_name", lambda *_: seen.append((nodes / "db/host.fw").exists())
    )
    monkeypatch.setattr(node_rename, "_restart_file_system", lambda _: None)
    monkeypatch.setattr(node_rename.nodefiles, "wait_for_quorum", lambda *_, **__: None)
    node_rename._name_host(node.host, "n2", "db")
    node_rename.move_files(node.host, "n2", "db")
    assert (seen, (nodes / "db/host.fw").read_text()) == ([True], "[OPTIONS]\n")
    assert not (nodes / "n2").exists()


def test_a_file_that_is_at_both_places_is_not_lost(node: Node) -> None:
    nodes = node.settings.mountpoint / "nodes"
    (nodes / "db").mkdir()
    (nodes / "db/host.fw").write_text("newer")
    node_rename.move_files(node.host, "n2", "db")
    assert (nodes / "n2/host.fw").exists()
    assert "not moved, since the node has such files already" in node.said.err[-1]


@pytest.mark.parametrize("line", ["10.0.0.2 n2.lab n2\n", "10.0.0.2 n2"])
def test_host_name_resolves_after_every_write(node, monkeypatch, line):
    hosts, hostname = (node.settings.at(f"/etc/{name}") for name in ("hosts", "hostname"))
    hosts.write_text(line)
    hostname.write_text("n2\n")

    def write(path, content):
        path.write_bytes(content)
        assert has_host(hosts.read_text(), hostname.read_text().strip())

    monkeypatch.setattr(node_rename, "replace_file", write)
    host = replace(node.host, run=lambda *_: None)
    node_rename._set_host_name(host, "n2", "db", "db", "10.0.0.2")
    assert (hosts.read_text(), hostname.read_text()) == (line.replace("n2", "db"), "db\n")


def test_storage_keeps_its_identity_if_it_was_marked_again_under_the_new_name(node):
    nodes = node.settings.mountpoint / "nodes"
    for name in ("n2", "db"):
        (nodes / name / "storage-identity").mkdir(parents=True)
        (nodes / name / "storage-identity/data").write_text(name)
    node_rename.move_files(node.host, "n2", "db")
    assert ((nodes / "db/storage-identity/data").read_text(), (nodes / "n2").exists()) == ("n2", False)
