"""Merging keys and known hosts, and the files of secure shell on a node (pvecm 4.3)."""

from __future__ import annotations

import base64
import dataclasses
import hashlib
import hmac
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from quorate.base.errors import ClusterError
from quorate.base.process.commands import Result
from quorate.cluster.keys import ssh
from tests.unit.cluster.joinstand import Node


def hashed(name: str) -> str:
    salt = b"0123456789abcdef0123"
    digest = hmac.new(salt, name.encode(), hashlib.sha1).digest()
    return f"|1|{base64.b64encode(salt).decode()}|{base64.b64encode(digest).decode()}"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("Port 22\nPermitRootLogin yes\n", "Port 22\nPermitRootLogin yes\n"),
        ("#PermitRootLogin prohibit-password\nX 1\n", "PermitRootLogin yes\nX 1\n"),
        ("PermitRootLogin no\n", "PermitRootLogin yes\n"),
        ("Port 22", "Port 22\nPermitRootLogin yes\n"),
        ("", "PermitRootLogin yes\n"),
        ("permitrootlogin YES\n", "permitrootlogin YES\n"),
        (
            "X 1\nMatch User u\n  PermitRootLogin yes\n",
            "X 1\nPermitRootLogin yes\nMatch User u\n  PermitRootLogin yes\n",
        ),
        (
            "#PermitRootLogin no\nPermitRootLogin no\nPermitRootLogin yes\n",
            "#PermitRootLogin no\nPermitRootLogin yes\nPermitRootLogin yes\n",
        ),
        # Only a line feed ends a line for sshd
        ("# a\fPermitRootLogin yes\nX 1\n", "# a\fPermitRootLogin yes\nX 1\nPermitRootLogin yes\n"),
    ],
)
def test_root_may_log_in(before: str, after: str) -> None:
    assert ssh.permit_root_login(before) == after
    assert ssh.permit_root_login(after) == after


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (b"Port 22\r\nPermitRootLogin no\r\nX 1\r\n", b"Port 22\r\nPermitRootLogin yes\r\nX 1\r\n"),
        (b"Port 22\r\nX 1", b"Port 22\r\nX 1\r\nPermitRootLogin yes\r\n"),
        (b"X 1\r\nMatch User u\r\n", b"X 1\r\nPermitRootLogin yes\r\nMatch User u\r\n"),
        (b"# B\xfcro \xc3\xbc\nPermitRootLogin no\n", b"# B\xfcro \xc3\xbc\nPermitRootLogin yes\n"),
    ],
)
def test_one_line_changes_and_ends_as_the_others(tmp_path: Path, before: bytes, after: bytes) -> None:
    node = Node(tmp_path)
    config = node.settings.ssh_dir / "sshd_config"
    config.write_bytes(before)
    ssh.setup_sshd(node.host)
    assert config.read_bytes() == after


@pytest.mark.parametrize(("in_force", "warned"), [("no", True), ("without-password", False), ("yes", False)])
def test_what_still_keeps_root_out_is_named(tmp_path: Path, in_force: str, warned: bool) -> None:
    node = Node(tmp_path)
    drop_in = node.settings.ssh_dir / "sshd_config.d/hardening.conf"
    drop_in.parent.mkdir()
    drop_in.write_text("X11Forwarding no\nPermitRootLogin no\n")

    def run(argv: Sequence[str], **_: Any) -> Result:
        assert argv[0] == "systemctl" or argv[-1] == "user=root,host=n2,addr=10.0.0.2"
        return Result(0, f"port 22\npermitrootlogin {in_force}\n" if "sshd" in argv[0] else "")

    ssh.setup_sshd(dataclasses.replace(node.host, run=run))
    assert (node.settings.ssh_dir / "sshd_config").read_text() == "PermitRootLogin yes\n"
    assert len(node.said.err) == warned
    assert all(f"{drop_in}, line 2, then run 'systemctl reload ssh'" in text for text in node.said.err)


def test_keys_are_kept_once() -> None:
    merged = ssh.merge_authorized_keys(
        [
            "# ssh-rsa AAA not a key\nssh-rsa AAA root@n1\nssh-ed25519 EEE me\n",
            'ssh-rsa BBB root@n2\nfrom="x" ssh-rsa AAA again\n',
            "ssh-rsa BBB root@n2",
        ]
    )
    assert merged == (
        "# ssh-rsa AAA not a key\nssh-rsa AAA root@n1\nssh-ed25519 EEE me\nssh-rsa BBB root@n2\n"
    )


@pytest.mark.parametrize(
    "key",
    [
        "ssh-rsa AAA",
        "ssh-ed25519 AAA me",
        "ecdsa-sha2-nistp256 AAA",
        "sk-ssh-ed25519@openssh.com AAA me",
        'command="ssh-rsa x" ssh-ed25519 AAA',
    ],
)
def test_the_shared_list_does_not_grow_with_each_start(key: str) -> None:
    assert ssh.merge_authorized_keys([f"{key}\n", f"{key}\r\n", key]) == f"{key}\n"


def test_own_host_key_is_added_once() -> None:
    first = ssh.merge_known_hosts("n1 ssh-rsa K1\n", "", "N2", "10.0.0.2", "K2")
    assert first == "n1 ssh-rsa K1\nN2 ssh-rsa K2\n10.0.0.2 ssh-rsa K2\n"
    assert ssh.merge_known_hosts(first, "", "N2", "10.0.0.2", "K2") == first


def test_stale_entries_of_the_own_name_go_whether_plain_or_hashed() -> None:
    shared = (
        f"n2 ssh-rsa OLD\n10.0.0.2 ssh-rsa OLD\n{hashed('n2')} ssh-rsa OLD\n{hashed('n9')} ssh-rsa K9\n"
        "@cert-authority * ssh-ed25519 X\n"
    )
    merged = ssh.merge_known_hosts(shared, "", "n2", "10.0.0.2", "K2")
    assert merged == (
        f"{hashed('n9')} ssh-rsa K9\n@cert-authority * ssh-ed25519 X\nn2 ssh-rsa K2\n10.0.0.2 ssh-rsa K2\n"
    )


@pytest.mark.parametrize(
    ("line", "left"),
    [
        ("n2,10.0.0.2 ssh-rsa OLD", ""),
        ("n2,n2.example.com ssh-rsa OLD", ""),  # all are names of the machine that had the old key
        ("n2 ssh-rsa OLD root@n2", ""),
        ("N2,10.0.0.2\tssh-rsa  OLD  root@n2 ", ""),
        (f"{hashed('n2')} ssh-rsa OLD root@n2", ""),
        ("n9,10.0.0.2 ssh-rsa K9 root@n9", "n9 ssh-rsa K9 root@n9\n"),  # the address was another node's
        ("n9,10.0.0.9 ssh-rsa K9 root@n9", "n9,10.0.0.9 ssh-rsa K9 root@n9\n"),
        ("n2 ssh-ed25519 OLD", ""),  # SSH would ask for a key of this kind, and refuse the new one
        ("n2,10.0.0.2 ssh-ed25519 E2 root@n2", "n2,10.0.0.2 ssh-ed25519 E2 root@n2\n"),
        ("@revoked n2 ssh-rsa OLD", "@revoked n2 ssh-rsa OLD\n"),
        ("# n2 ssh-rsa OLD", "# n2 ssh-rsa OLD\n"),
        ("n9 ssh-rsa K9\r", "n9 ssh-rsa K9\r\n"),
    ],
)
def test_entries_with_an_old_key_go_however_they_are_written(line: str, left: str) -> None:
    merged = ssh.merge_known_hosts(f"{line}\n", "", "n2", "10.0.0.2", "K2", {"ssh-ed25519": "E2"})
    assert merged == f"{left}n2 ssh-rsa K2\n10.0.0.2 ssh-rsa K2\n"


def test_one_entry_for_name_and_address_is_enough() -> None:
    shared = "n2,10.0.0.2 ssh-rsa K2 root@n2\n"
    assert ssh.merge_known_hosts(shared, "", "n2", "10.0.0.2", "K2") == shared


def test_addresses_of_a_key_however_its_entry_is_written() -> None:
    known = "n1,10.0.0.1 ssh-rsa K1 root@n1\n10.0.1.1 ssh-rsa K1\n10.0.0.2 ssh-rsa K2\n"
    assert ssh.addresses_with_key(known, "n1 ssh-rsa K1") == ["10.0.0.1", "10.0.1.1"]


def test_a_hashed_entry_with_the_own_key_counts() -> None:
    shared = f"{hashed('n2')} ssh-rsa K2\n"
    assert ssh.merge_known_hosts(shared, "", "n2", "10.0.0.2", "K2") == f"{shared}10.0.0.2 ssh-rsa K2\n"


def test_of_the_local_file_only_rsa_lines_come_in() -> None:
    merged = ssh.merge_known_hosts(
        "n1 ssh-rsa K1\n", "n1 ssh-rsa OTHER\nn3 ssh-rsa K3\nn4 ssh-ed25519 K4\n", "n2", "10.0.0.2", "K2"
    )
    assert merged.splitlines()[:2] == ["n1 ssh-rsa K1", "n3 ssh-rsa K3"]
    assert "n4" not in merged


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_shared_key_file(tmp_path: Path, encoding: str) -> None:
    node = Node(tmp_path)
    own = node.settings.root_ssh_dir / "authorized_keys"
    own.parent.mkdir(parents=True)
    own.write_text("ssh-rsa ME admin@home\n", encoding)  # sshd reads the first alone
    ssh.setup_root_client(node.host)
    ssh.setup_shared_keys(node.host)
    ssh.merge_shared_keys(node.host)
    assert own.is_symlink()
    assert own.readlink() == node.settings.mountpoint / "priv/authorized_keys"
    shared = node.settings.mountpoint / "priv/authorized_keys"
    assert shared.read_text() == "ssh-rsa ME admin@home\nssh-rsa OWN root@n2\n"
    assert shared.stat().st_mode & 0o777 == 0o600
    assert not own.with_name("authorized_keys.org").exists()


def test_keys_of_the_node_survive_where_the_shared_file_was_there_first(tmp_path: Path) -> None:
    node = Node(tmp_path)
    node.host.cfs.make_directory("priv")
    node.host.cfs.write("priv/authorized_keys", b"ssh-rsa OTHER root@n1\n", mode=0o600)
    own = node.settings.root_ssh_dir / "authorized_keys"
    own.parent.mkdir(parents=True)
    own.write_text("ssh-rsa ME admin@home\n")
    ssh.setup_shared_keys(node.host)
    assert own.with_name("authorized_keys.org").exists()
    ssh.merge_shared_keys(node.host)
    assert own.read_text() == "ssh-rsa OTHER root@n1\nssh-rsa ME admin@home\n"
    assert not own.with_name("authorized_keys.org").exists()


@pytest.mark.parametrize("left", [None, ""])
def test_a_key_that_has_lost_its_public_half_stays(tmp_path: Path, left: str | None) -> None:
    """ssh-keygen would ask whether to overwrite it, and nobody answers."""
    node = Node(tmp_path)
    directory = node.settings.root_ssh_dir
    directory.mkdir()
    (directory / "id_rsa").write_text("old\n")
    if left is not None:
        (directory / "id_rsa.pub").write_text(left)

    def run(argv: Sequence[str], **_: object) -> Result:
        assert argv == ["ssh-keygen", "-y", "-P", "", "-f", str(directory / "id_rsa")]
        return Result(0, "ssh-rsa OLD somebody\n")

    ssh.setup_root_client(dataclasses.replace(node.host, run=run))
    assert (directory / "id_rsa").read_text() == "old\n"
    assert (directory / "id_rsa.pub").read_text() == "ssh-rsa OLD root@n2\n"


def test_an_empty_key_is_made_anew(tmp_path: Path) -> None:
    """As a power failure leaves it."""
    node = Node(tmp_path)
    directory = node.settings.root_ssh_dir
    directory.mkdir()
    for name in ("id_rsa", "id_rsa.pub"):
        (directory / name).write_text("")

    def run(argv: Sequence[str], **_: Any) -> Result:
        assert not (directory / "id_rsa").exists()
        return node.commands(argv)

    ssh.setup_root_client(dataclasses.replace(node.host, run=run))
    assert (directory / "id_rsa.pub").read_text() == "ssh-rsa OWN root@n2\n"


def test_a_node_that_is_installed_anew_replaces_its_key(tmp_path: Path) -> None:
    node = Node(tmp_path)
    node.host.cfs.make_directory("priv")
    node.host.cfs.make_directory("nodes/n2")
    directory = node.settings.root_ssh_dir
    directory.mkdir(parents=True, exist_ok=True)
    others = (
        "# ssh-rsa A root@n2\nssh-rsa B root@n22\nssh-rsa C admin@n2\nssh-ed25519 D root@n2\r\n"
        'from="10.0.0.9" ssh-rsa E root@n2\nssh-rsa F root@n2\n'
    )
    (directory / "backup.pub").write_text("ssh-rsa F root@n2\n")  # another key that root still has
    node.host.cfs.write("priv/authorized_keys", f"{others}ssh-rsa G root@n2.lan".encode())
    (directory / "id_rsa.pub").write_text("ssh-rsa K0 root@n2\n")
    ssh.merge_shared_keys(node.host)  # a new member: the others are of machines that happen to be called so
    shared = node.settings.mountpoint / "priv/authorized_keys"
    assert shared.read_bytes().decode() == f"{others}ssh-rsa G root@n2.lan\nssh-rsa K0 root@n2\n"
    ssh.write_node_host_key(node.host, "n2")
    for number in range(1, 4):
        (directory / "id_rsa.pub").write_text(f"ssh-rsa K{number} root@n2\n")
        for _ in range(2):
            ssh.merge_shared_keys(node.host)
            assert shared.read_bytes().decode() == f"{others}ssh-rsa K{number} root@n2\n"
    assert node.said.out == [f"removed root's former SSH keys of 'n2': {count}" for count in (2, 1, 1)]


def test_comments_of_a_nodes_own_file_come_once() -> None:
    shared = "# keys\n\nssh-rsa AAA me\n"
    assert ssh.merge_authorized_keys([shared, shared, "# more\n"]) == f"{shared}# more\n"


def test_known_hosts_become_a_link_and_a_file_again(tmp_path: Path) -> None:
    node = Node(tmp_path)
    node.host.cfs.make_directory("priv")
    local = node.settings.ssh_dir / "ssh_known_hosts"
    local.write_text("old ssh-rsa KO\n")
    node.host.cfs.write("priv/known_hosts", b"n2 ssh-ed25519 OLD\nn2 ssh-ed25519 E2\n")
    (node.settings.ssh_dir / "ssh_host_ed25519_key.pub").write_text("ssh-ed25519 E2 root@n2\n")
    ssh.merge_host_keys(node.host, create_link=True)
    text = "n2 ssh-ed25519 E2\nold ssh-rsa KO\nn2 ssh-rsa HOSTKEY\n10.0.0.2 ssh-rsa HOSTKEY\n"
    assert local.is_symlink()
    assert local.read_text() == text
    ssh.unlink_known_hosts(node.host)
    assert not local.is_symlink()
    assert local.read_text() == text


def test_a_node_without_host_key_is_named(tmp_path: Path) -> None:
    node = Node(tmp_path)
    path = node.settings.ssh_dir / "ssh_host_rsa_key.pub"
    path.write_text("ssh-ed25519 X\n")
    with pytest.raises(ClusterError, match=f"^can't parse {path}$"):
        ssh.write_node_host_key(node.host, "n2")


def test_the_command_between_members(tmp_path: Path) -> None:
    node = Node(tmp_path)
    usual = ["-e", "none", "-o", "BatchMode=yes", "-o", "HostKeyAlias=n1"]
    assert ssh.member_command(node.host, "n1", "10.0.0.1") == ["/usr/bin/ssh", *usual, "root@10.0.0.1"]
    node.host.cfs.make_directory("nodes/n1")
    node.host.cfs.write("nodes/n1/ssh_known_hosts", b"x")
    known = f"UserKnownHostsFile={node.settings.mountpoint}/nodes/n1/ssh_known_hosts"
    assert known in ssh.member_command(node.host, "n1", "10.0.0.1")
