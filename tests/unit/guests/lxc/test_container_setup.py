"""The setup inside a container, for each distribution, on files in memory."""

from __future__ import annotations

import posixpath
import random
from dataclasses import replace

import pytest

from quorate.base.settings import Settings
from quorate.guests.lxc import credentials
from quorate.guests.lxc.setup import collect_inputs
from quorate.guests.lxc.setup.detect import NEWEST, Detected, architecture, detect
from quorate.guests.lxc.setup.files import BEGIN, END, Kind, SetupError, Tree
from quorate.guests.lxc.setup.inputs import Addressing, Identity, Inputs, Nic
from quorate.guests.lxc.setup.steps import Occasion, apply
from quorate.node.host import Host


class Link(str):
    __slots__ = ()


class MemoryFiles:
    """Like the real ones, it cannot write into a missing directory, over a directory, or when read-only."""

    def __init__(self, files):
        self.entries = dict(files)
        self.directories = {"/"} | {
            path[:end] for path in files for end, char in enumerate(path) if char == "/"
        }
        self.modes = {}
        self.changes = 0
        self.read_only = False

    def _resolve(self, path):
        for _ in range(8):
            if isinstance(self.entries.get(path), Link):
                path = posixpath.join(posixpath.dirname(path), self.entries[path])
        return path

    def kind(self, path, *, follow=True):
        path = self._resolve(path) if follow else path
        if path in self.entries:
            return Kind.LINK if isinstance(self.entries[path], Link) else Kind.FILE
        return Kind.DIRECTORY if path in self.directories else None

    def read(self, path, limit=None):
        if self.kind(path) is not Kind.FILE:
            return None
        return self.entries[self._resolve(path)].encode("utf-8", "surrogateescape")[:limit]

    def link_target(self, path):
        return self.entries[path] if self.kind(path, follow=False) is Kind.LINK else None

    def names(self, directory):
        paths = (*self.entries, *self.directories)
        return sorted(posixpath.basename(path) for path in paths if posixpath.dirname(path) == directory)

    def _change(self, path):
        if self.read_only or path in self.directories or posixpath.dirname(path) not in self.directories:
            raise SetupError(f"unable to change '{path}'")
        self.changes += 1

    def write(self, path, content, mode):
        self._change(path)
        self.entries[path] = content.decode("utf-8", "surrogateescape")
        self.modes[path] = mode

    def link(self, path, target):
        self._change(path)
        self.entries[path] = Link(target)

    def remove(self, path):
        self._change(path)
        del self.entries[path]

    def make_directory(self, path, mode):
        self._change(path)
        self.directories.add(path)
        self.modes[path] = mode


def nic(name="eth0", ip=None, gw=None, ip6=None, gw6=None):
    return Nic(name, "UUID", Addressing.parse(4, ip, gw), Addressing.parse(6, ip6, gw6))


STATIC = nic(ip="192.0.2.5/24", gw="192.0.2.1", ip6="2001:db8::5/64", gw6="fe80::1")
FAR = nic(ip="192.0.2.5/32", gw="198.51.100.1", ip6="2001:db8::5/128", gw6="2001:db8:1::1")
DYNAMIC = nic(ip="dhcp", ip6="auto")
INPUTS = Inputs(hostname="web.example.org", nameservers=("192.0.2.53",), search=("a.test", "b.test"))
GETTY = "/usr/lib/systemd/system/container-getty@.service"
WANTS = "/etc/systemd/system/getty.target.wants"
PRESET = "/etc/systemd/system-preset/00-pve.preset"
INTERFACES = "/etc/network/interfaces"
SYSTEMD = {"/usr/lib/systemd/systemd": "", GETTY: "TTYPath=/dev/pts/%I\n"}
SYSTEMS = [
    *("debian 12", "debian 9", "devuan 5", "ubuntu 24.04", "ubuntu 22.04", "ubuntu 16.04", "alpine 3.20"),
    *(
        "centos 9",
        "centos 10",
        "openeuler 24",
        "fedora 41",
        "archlinux 0",
        "opensuse 15",
        "gentoo 2",
        "nixos 24",
    ),
]


def run(system, files=None, occasion=Occasion.START, identity=None, **inputs):
    files = files if isinstance(files, MemoryFiles) else MemoryFiles(files or {})
    ostype, version = system.split()
    detected, tree = Detected(ostype, tuple(map(int, version.split(".")))), Tree(files)
    apply(tree, detected, replace(INPUTS, **inputs), occasion, identity or Identity())
    files.warnings = tree.warnings
    return files


def lines(text):
    return text.replace("|", "\n") + "\n"


@pytest.mark.parametrize(
    ("files", "ostype", "version"),
    [
        ({"/etc/os-release": "ID=debian\n", "/etc/debian_version": "12.5\n"}, "debian", (12, 5)),
        ({"/etc/debian_version": "trixie/sid\n"}, "debian", (13,)),
        ({"/etc/debian_version": "later/sid\n"}, "debian", NEWEST),
        ({"/etc/os-release": "ID=kali\n", "/etc/debian_version": "kali-rolling\n"}, "debian", NEWEST),
        ({"/etc/debian_version": "12.0\n", "/etc/devuan_version": "daedalus\n"}, "devuan", (12, 0)),
        ({"/etc/lsb-release": "DISTRIB_ID=Ubuntu\nDISTRIB_RELEASE=16.04\n"}, "ubuntu", (16, 4)),
        ({"/usr/lib/os-release": '\ufeffID="rocky"\r\nVERSION_ID="9.4"\r\n'}, "centos", (9, 4)),
        ({"/etc/redhat-release": "Some Linux release 10.0 (Name)\n"}, "centos", (10, 0)),
        ({"/etc/os-release": "ID='opensuse-leap'\nVERSION_ID=15.6\n"}, "opensuse", (15, 6)),
        ({"/etc/os-release": 'ID="openEuler"\nVERSION_ID="24.03"\n'}, "openeuler", (24, 3)),
        ({"/etc/os-release": "ID=arch\n"}, "archlinux", NEWEST),
        ({"/etc/alpine-release": "3.12.1\n"}, "alpine", (3, 12)),
        ({"/nix/store/x": ""}, "nixos", NEWEST),
    ],
)
def test_detection(files, ostype, version) -> None:
    assert detect(Tree(MemoryFiles(files))) == Detected(ostype, version)


def test_detection_of_nothing_systemd_and_architecture() -> None:
    assert detect(Tree(MemoryFiles({}))) is None
    files = {
        "/etc/arch-release": "",
        "/sbin/init": Link("../lib/systemd/systemd"),
        "/usr/lib/systemd/libsystemd-shared-256.4-1.so": "",
        "/bin/sh": "\x7fELF\x01".ljust(18, "\0") + "\x03\0",
    }
    tree = Tree(MemoryFiles(files))
    assert (detect(tree).systemd, architecture(tree)) == (256, "i386")
    assert architecture(Tree(MemoryFiles({"/bin/sh": "#!/bin/script, not a program"}))) is None


@pytest.mark.parametrize("system", SYSTEMS)
def test_second_start_changes_nothing_and_old_addresses_vanish(system) -> None:
    chance = random.Random(system)
    files = run(
        system,
        {**SYSTEMD, "/sbin/ifup": "", "/etc/inittab": "id:2:initdefault:\n"},
        Occasion.CREATE,
        nics=(FAR,),
    )
    for _ in range(6):
        first = chance.choice([STATIC, FAR, DYNAMIC, nic(ip="manual"), nic(ip6="dhcp")])
        inputs = {"nics": (first, nic("eth1", "dhcp")), "ttys": chance.randrange(7)}
        run(system, files, **inputs).changes = 0
        assert run(system, files, **inputs).changes == 0
        text = "".join(files.entries.values())
        assert ("192.0.2.5" in text.replace("192.0.2.53", "")) == (first in (STATIC, FAR))
        assert ("198.51.100.1" in text) == (first == FAR)
    assert files.warnings == []


@pytest.mark.parametrize("system", SYSTEMS)
def test_every_changed_file_can_be_protected(system) -> None:
    before = {
        **SYSTEMD,
        "/etc/inittab": "x\n",
        "/etc/machine-id": "1\n",
        "/etc/passwd": "root::0:0::/root:\n",
    }
    given = {"occasion": Occasion.CREATE, "identity": Identity(authorized_keys=("key",)), "nics": (FAR,)}
    changed = {path for path, _ in run(system, before, **given).entries.items() ^ before.items()}
    before |= {"{}/.pve-ignore.{}".format(*posixpath.split(path)): "" for path in changed}
    assert run(system, before, **given).entries == before


def test_names() -> None:
    old = {
        "/etc/hosts": "127.0.0.1 localhost\n10.0.0.1 caf\udce9",
        "/etc/resolv.conf": "nameserver 10.9.9.9\n",
    }
    files = run("debian 12", old, address="192.0.2.5")
    assert files.entries["/etc/hostname"] == "web\n"
    block = f"{BEGIN}|::1 localhost.localnet localhost|192.0.2.5 web.example.org web|{END}"
    assert files.entries["/etc/hosts"] == lines(f"{old['/etc/hosts']}|{block}")
    assert files.entries["/etc/resolv.conf"] == lines(
        f"{BEGIN}|search a.test b.test|nameserver 192.0.2.53|{END}"
    )
    files.entries["/etc/resolv.conf"] += "options rotate\n"
    run("debian 12", files, hostname="db", nameservers=("192.0.2.54",))
    assert "\n127.0.1.1 db.a.test db.b.test db\n" in files.entries["/etc/hosts"]
    assert files.entries["/etc/resolv.conf"].endswith(lines(f"nameserver 192.0.2.54|{END}|options rotate"))
    files = run("fedora 41", {"/etc/sysconfig/network": "HOSTNAME=old\nA=b\n"})
    assert files.entries["/etc/sysconfig/network"] == "HOSTNAME=web.example.org\nA=b\n"


def test_time_zone() -> None:
    files = run(
        "debian 12", {"/usr/share/zoneinfo/Europe/Oslo": "", "/etc/timezone": ""}, timezone="Europe/Oslo"
    )
    assert files.link_target("/etc/localtime") == "/usr/share/zoneinfo/Europe/Oslo"
    assert "install tzdata" in run("debian 12", files, timezone="Asia/Tokyo").warnings[0]
    assert files.entries["/etc/timezone"] == "Europe/Oslo\n"


def test_ifupdown_rewrites_its_stanzas_in_place_and_keeps_the_rest() -> None:
    old = "# mine|auto lo eth0|iface lo inet loopback|iface eth0 inet static|  address 10.0.0.2|  mtu 1400||"
    rest = "iface tun0 inet static|  address 10.1.0.1|source /etc/network/interfaces.d/*"
    files = run("debian 12", {INTERFACES: lines(old + rest)}, nics=(STATIC, nic("eth1", "dhcp"), nic("eth2")))
    assert files.entries[INTERFACES] == lines(
        "# mine|auto lo eth0|iface lo inet loopback|"
        f"iface eth0 inet static|\taddress 192.0.2.5/24|\tgateway 192.0.2.1|  mtu 1400||{rest}||"
        "iface eth0 inet6 static|\taddress 2001:db8::5/64|\tgateway fe80::1||auto eth1|iface eth1 inet dhcp|"
    )
    assert INTERFACES not in run("debian 12", nics=(nic(),)).entries


@pytest.mark.parametrize(
    ("system", "card", "path", "expected"),
    [
        (
            "alpine 3.12",
            nic(ip="192.0.2.5/32", gw="198.51.100.1", ip6="dhcp"),
            INTERFACES,
            (
                "auto lo|iface lo inet loopback|iface lo inet6 loopback||auto eth0|iface eth0 inet static|"
                f"\taddress 192.0.2.5|\tnetmask 255.255.255.255|{BEGIN}|"
                "\tpost-up ip route add 198.51.100.1 dev eth0|"
                "\tpost-up ip route add default via 198.51.100.1 dev eth0|"
                "\tpre-down ip route del default via 198.51.100.1 dev eth0|"
                f"\tpre-down ip route del 198.51.100.1 dev eth0|{END}||iface eth0 inet6 manual|"
            ),
        ),
        ("ubuntu 24.04", DYNAMIC, "/etc/systemd/network/eth0.network", "DHCP = ipv4|IPv6AcceptRA = true"),
        (
            "fedora 41",
            FAR,
            "/etc/systemd/network/eth0.network",
            (
                "Address = 192.0.2.5/32|Gateway = 198.51.100.1|Address = 2001:db8::5/128|"
                "Gateway = 2001:db8:1::1|"
                "DHCP = no|IPv6AcceptRA = false||[Route]|Destination = 198.51.100.1/32|Scope = link||"
                "[Route]|Destination = 2001:db8:1::1/128|Scope = link"
            ),
        ),
        (
            "centos 9",
            STATIC,
            "/etc/sysconfig/network-scripts/ifcfg-eth0",
            (
                "DEVICE=eth0|ONBOOT=yes|UUID=UUID|BOOTPROTO=none|IPADDR=192.0.2.5|NETMASK=255.255.255.0|"
                "GATEWAY=192.0.2.1|IPV6INIT=yes|IPV6ADDR=2001:db8::5/64|IPV6_AUTOCONF=no|IPV6_DEFAULTGW=fe80::1|"
                'DNS1=192.0.2.53|DOMAIN="a.test b.test"'
            ),
        ),
        (
            "openeuler 24",
            FAR,
            "/etc/sysconfig/network-scripts/route6-eth0",
            f"{BEGIN}|2001:db8:1::1 dev eth0|default via 2001:db8:1::1 dev eth0|{END}",
        ),
        (
            "centos 10",
            nic(ip="192.0.2.5/32", gw="198.51.100.1"),
            "/etc/NetworkManager/system-connections/eth0.nmconnection",
            (
                "[ipv4]|method=manual|addresses=192.0.2.5/32|gateway=198.51.100.1|routes=198.51.100.1|"
                "dns=192.0.2.53|dns-search=a.test;b.test||[ipv6]|method=disabled"
            ),
        ),
        (
            "opensuse 15",
            STATIC,
            "/etc/sysconfig/network/ifcfg-eth0",
            "STARTMODE=onboot|BOOTPROTO=static|IPADDR_1=192.0.2.5/24|IPADDR_2=2001:db8::5/64",
        ),
        (
            "opensuse 15",
            FAR,
            "/etc/sysconfig/network/ifroute-eth0",
            (
                f"{BEGIN}|198.51.100.1 0.0.0.0 255.255.255.255 eth0|default 198.51.100.1 0.0.0.0 eth0|"
                f"2001:db8:1::1/128 - - eth0|default 2001:db8:1::1 - eth0|{END}"
            ),
        ),
        (
            "gentoo 2",
            nic("eth0.5", "192.0.2.5/24", "192.0.2.1"),
            "/etc/conf.d/net",
            f'config_eth0_5="192.0.2.5/24"|routes_eth0_5="default gw 192.0.2.1"|{END}',
        ),
    ],
)
def test_network_files(system, card, path, expected) -> None:
    files = run(system, occasion=Occasion.HOTPLUG, nics=(card,))
    assert files.entries[path].endswith(lines(expected))
    assert files.modes[path] == (0o600 if "NetworkManager" in path else None)


def test_gettys_and_presets() -> None:
    old = {
        **SYSTEMD,
        f"{WANTS}/getty@tty1.service": Link("x"),
        "/etc/systemd/system/getty.target": Link("/dev/null"),
    }
    files = run("archlinux 0", run("archlinux 0", old, ttys=3), ttys=1, privileged=True)
    assert files.entries[GETTY] == "TTYPath=/dev/lxc/tty%I\n"
    assert files.names(WANTS) == ["container-getty@1.service"]
    assert "/etc/systemd/system/getty.target" not in files.entries
    assert files.entries[PRESET] == lines(
        "enable container-getty@.service|disable getty@.service|disable sys-kernel-config.mount|"
        "disable sys-kernel-debug.mount|enable systemd-networkd.service"
    )
    assert "disable systemd-networkd.service" in run("debian 12", SYSTEMD).entries[PRESET]
    assert "disable systemd-networkd-wait-online" in run("debian 13", SYSTEMD).entries[PRESET]
    assert PRESET not in run("debian 11", SYSTEMD).entries
    inittab = "id:2:initdefault:|pf::powerwait:/x|6:23:respawn:getty tty6|T0:23:respawn:/sbin/getty ttyS0"
    assert run("devuan 12", {"/etc/inittab": lines(inittab)}).entries["/etc/inittab"] == lines(
        "id:2:initdefault:|T0:23:respawn:/sbin/getty ttyS0|p0::powerfail:/sbin/init 0|"
        "1:2345:respawn:/sbin/getty --noclear 38400 tty1|2:23:respawn:/sbin/getty --noclear 38400 tty2"
    )


def test_identity_is_renewed_at_create_but_kept_by_a_restore() -> None:
    old = {
        **SYSTEMD,
        "/etc/passwd": "root::0:0:root:/admin:/bin/sh\n",
        "/etc/shadow": "root:old:1:0:99999:7:::\nbin:*:1::::::\n",
        "/etc/machine-id": "1\n",
        "/var/lib/dbus/machine-id": "1\n",
        "/etc/crontab": "17 *\t* * * root job\n*/5 * * * * root often\n17 * * * * www job\n",
        "/etc/ssl/private/ssl-cert-snakeoil.key": "shared",
    }
    identity = Identity(password_hash="$6$new", authorized_keys=("key",), day=20000)
    assert run("debian 12", old, Occasion.RESTORE, identity).entries == old
    files = run("debian 12", old, Occasion.CREATE, identity)
    assert files.entries["/etc/passwd"] == "root:x:0:0:root:/admin:/bin/sh\n"
    assert files.entries["/etc/shadow"] == "root:$6$new:20000:0:99999:7:::\nbin:*:1::::::\n"
    assert files.entries["/admin/.ssh/authorized_keys"] == lines(f"{BEGIN}|key|{END}")
    assert files.modes["/admin/.ssh"] == 0o700
    assert files.link_target("/etc/systemd/system/sys-kernel-debug.mount") == "/dev/null"
    assert files.link_target("/etc/systemd/system/systemd-modules-load.service") == "/dev/null"
    assert files.entries["/etc/crontab"] == old["/etc/crontab"].replace("17", "54", 1)
    assert [path for path in files.entries if path.endswith(("machine-id", ".key"))] == []
    assert files.names("/etc/systemd/system/sysinit.target.wants") == ["regenerate-snakeoil.service"]
    assert run("debian 12", old, Occasion.CLONE).entries["/etc/machine-id"] == ""
    files = run("alpine 3.20", {"/etc/passwd": old["/etc/passwd"]}, Occasion.CREATE, identity)
    assert files.entries["/etc/passwd"].startswith("root:$6$new:0:")


def test_read_only_root_fails_a_creation_but_not_a_start() -> None:
    files = MemoryFiles({"/etc/hosts": ""})
    files.read_only = True
    assert "unable to change '/etc/hosts'" in run("debian 12", files).warnings
    with pytest.raises(SetupError):
        run("debian 12", files, Occasion.CREATE)


def test_inputs_take_the_servers_behind_the_nodes_local_resolver(tmp_path) -> None:
    host = Host(settings=Settings(root=tmp_path), node="n1")
    for path, server in (("etc", "127.0.0.53"), ("run/systemd/resolve", "192.0.2.53")):
        (tmp_path / path).mkdir(parents=True)
        (tmp_path / path / "resolv.conf").write_text(f"nameserver {server}\nsearch a.test b.test\n")
    values = {"net0": "name=eth0,ip=dhcp,ip6=2001:db8::5/64", "net1": "name=eth1,ip=dhcp,host-managed=1"}
    inputs = collect_inputs(host, 100, values)
    assert (inputs.nameservers, inputs.search) == (INPUTS.nameservers, INPUTS.search)
    assert (inputs.address, [card.name for card in inputs.nics]) == ("2001:db8::5", ["eth0"])
    assert collect_inputs(host, 100, {"nameserver": "192.0.2.9 ::9"}).nameservers == ("192.0.2.9", "::9")


def test_hashes_are_kept_and_anything_else_is_hashed() -> None:
    for stored in ("$6$rounds=5000$salt$Ab./0", "$2b$12$Ab./0", "$y$j9T$salt$Ab./0"):
        assert credentials.password_hash(stored) == stored
    hashed = credentials.password_hash("$6$a$b:0:0\nother::0")
    assert hashed.startswith("$6$")
    assert ":" not in hashed
    with pytest.raises(ValueError, match="private key"):
        credentials.public_keys("-----BEGIN OPENSSH PRIVATE KEY-----\n")


@pytest.mark.parametrize(
    ("tool", "written"),
    [
        ("/usr/sbin/ifup", INTERFACES),
        ("/usr/sbin/NetworkManager", "/etc/NetworkManager/system-connections/eth0.nmconnection"),
        ("/usr/lib/systemd/systemd-networkd", "/etc/systemd/network/eth0.network"),
    ],
)
def test_debian_is_configured_for_the_network_tool_that_it_has(tool, written) -> None:
    image = {**SYSTEMD, "/usr/lib/systemd/systemd-networkd": "", tool: ""}
    files = run("debian 12", image, nics=(STATIC, nic("eth1")))
    assert [path for path, text in files.entries.items() if "192.0.2.5/24" in text or "eth1" in text] == [
        written
    ]
    assert ("enable systemd-networkd" in files.entries[PRESET]) == ("networkd" in tool)
    assert "192.0.2.5/24" not in run("debian 12", files, nics=(nic(ip="manual"),)).entries[written]
    assert files.warnings == []


def test_start_warns_about_an_address_that_no_tool_applies() -> None:
    assert "no address for eth0" in run("debian 12", nics=(STATIC,)).warnings[0]
    assert run("debian 12", nics=(nic(ip="manual"),)).warnings == []


@pytest.mark.parametrize("system", ["debian 12", "alpine 3.20"])
def test_unmarked_routes_to_a_far_gateway_are_taken_over(system) -> None:
    old = lines("iface eth0 inet static|  post-up  ip route add 198.51.100.1 dev eth0|  post-up own")
    text = run(system, {INTERFACES: old}, nics=(FAR,)).entries[INTERFACES]
    assert (text.count("add 198.51.100.1 dev eth0"), text.count("post-up own")) == (1, 1)
