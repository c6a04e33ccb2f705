"""What a plain Debian host gets before the services start, and gets back when they leave."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from pathlib import Path

import pytest

from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.hostsetup.preparation import own_addresses, prepare, release, web_interface_notice
from quorate.node.host import Host

EXAMPLE = b"# what Debian brings\ntotem {\n}\n"
INSTALLER = "127.0.0.1\tlocalhost\n127.0.1.1\tn1.example.org\tn1\n"


class Machine:
    """Answers what the host's own tools would; remembers what was stopped."""

    def __init__(self, root: Path, *addresses: str, resolved: str = "127.0.1.1") -> None:
        self.asked: list[list[str]] = []
        self._addresses = addresses
        self.settings = Settings(root=root)
        for path in (self.settings.corosync_conf, self.settings.at("/var/lock/x")):
            path.parent.mkdir(parents=True, exist_ok=True)
        self.settings.at("/etc/hosts").write_text(INSTALLER)
        self.settings.corosync_conf.write_bytes(EXAMPLE)
        self.host = Host(settings=self.settings, node="n1", run=self._run, lookup=lambda _: [resolved])

    def _run(self, argv: Sequence[str], **_: object) -> Result:
        self.asked.append(list(argv))
        if argv[0] == "dpkg-query":
            digest = hashlib.md5(EXAMPLE).hexdigest()
            return Result(0, f"\n {self.settings.corosync_conf} {digest}\n /etc/default/corosync 0\n")
        if "address" in argv:
            entries = [
                {
                    "ifname": f"eth{number}",
                    "addr_info": [{"family": "inet", "scope": "global", "local": address}],
                }
                for number, address in enumerate(self._addresses)
            ]
            return Result(0, json.dumps(entries))
        return Result(0)

    @property
    def hosts(self) -> str:
        return self.settings.at("/etc/hosts").read_text()


def test_the_hosts_name_gets_its_only_address(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    machine = Machine(tmp_path, "10.0.0.1")
    prepare(machine.host)
    assert machine.hosts == "127.0.0.1\tlocalhost\n10.0.0.1 n1.example.org n1\n"
    assert "now says 10.0.0.1" in capsys.readouterr().out


def test_a_line_that_is_no_use_is_in_nobodys_way(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "10.0.0.1")
    machine.settings.at("/etc/hosts").write_text(f"10.0.0.9 # nas, switched off\n{INSTALLER}")
    prepare(machine.host)
    assert machine.hosts == (
        "10.0.0.9 # nas, switched off\n127.0.0.1\tlocalhost\n10.0.0.1 n1.example.org n1\n"
    )


def test_the_default_route_decides_also_without_ipv4(tmp_path: Path) -> None:
    """Beside it there is often a bridge for guests, which no other host reaches."""
    addresses = {"eth0": ("inet6", "fd00::1"), "virbr0": ("inet", "192.168.122.1")}

    def run(argv: Sequence[str], **_: object) -> Result:
        if "route" in argv:
            return Result(0, '[{"dst": "default", "dev": "eth0"}]' if "-6" in argv else "[]")
        links = [
            {"ifname": name, "addr_info": [{"family": family, "scope": "global", "local": address}]}
            for name, (family, address) in addresses.items()
        ]
        return Result(0, json.dumps(links))

    host = Host(settings=Settings(root=tmp_path), node="n1", run=run)
    assert own_addresses(host) == ["fd00::1"]


@pytest.mark.parametrize("addresses", [("10.0.0.1", "10.1.0.1"), ()])
def test_where_it_is_not_clear_a_text_says_what_to_do(
    tmp_path: Path, addresses: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    machine = Machine(tmp_path, *addresses)
    prepare(machine.host)
    assert machine.hosts == INSTALLER
    said = capsys.readouterr().err
    assert "systemctl restart pve-cluster" in said
    assert all(address in said for address in addresses)


def test_a_name_with_an_address_stays(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "10.0.0.1", resolved="192.0.2.7")
    prepare(machine.host)
    assert machine.hosts == INSTALLER


def test_debians_example_of_a_cluster_is_set_aside(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "10.0.0.1")
    prepare(machine.host)
    configuration = machine.settings.corosync_conf
    assert not configuration.exists()
    assert configuration.with_name("corosync.conf.example").read_bytes() == EXAMPLE
    assert ["systemctl", "stop", "corosync.service"] in machine.asked


def test_a_clusters_own_configuration_stays(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "10.0.0.1")
    machine.settings.corosync_conf.write_bytes(EXAMPLE + b"# mine\n")
    prepare(machine.host)
    assert machine.settings.corosync_conf.read_bytes() == EXAMPLE + b"# mine\n"
    assert not any(argv[0] == "systemctl" for argv in machine.asked)


def test_keys_in_the_cluster_file_system_become_the_hosts_own(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    shared = machine.settings.mountpoint / "priv/authorized_keys"
    own = machine.settings.root_ssh_dir / "authorized_keys"
    known = machine.settings.ssh_dir / "ssh_known_hosts"
    for path in (shared, own, known):
        path.parent.mkdir(parents=True, exist_ok=True)
    shared.write_text("ssh-rsa AAAA root@n1\n")
    own.symlink_to(shared)
    known.symlink_to(machine.settings.mountpoint / "priv/gone")
    release(machine.host)
    assert not own.is_symlink()
    assert own.read_text() == "ssh-rsa AAAA root@n1\n"
    assert own.stat().st_mode & 0o777 == 0o600
    assert known.is_symlink()


def test_only_an_unused_local_storage_gets_its_directories(tmp_path: Path) -> None:
    machine = Machine(tmp_path, "10.0.0.1")
    prepare(machine.host)
    templates = machine.settings.at("/var/lib/vz/template/cache")
    templates.rmdir()
    prepare(machine.host)
    assert not templates.exists()


@pytest.mark.parametrize(("resolved", "name"), [("fd00::1", "[fd00::1]"), ("127.0.1.1", "n1")])
def test_web_interface_notice_has_a_usable_url(tmp_path: Path, resolved: str, name: str) -> None:
    assert f" https://{name}:8006 " in web_interface_notice(Machine(tmp_path, resolved=resolved).host)
