"""Compares the kernel's verdicts on real packets with the simulator's, for random rule sets.

Run it in an empty network namespace: ``python FILE host|guests SEED ROUNDS``. It needs only quorate, so that
a lab node can read it from standard input. Frames enter and leave through the far ends of veth pairs.
"""

import os
import random
import socket
import struct
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from quorate.base.settings import Settings
from quorate.firewall.compiler.nft_text import Rendered
from quorate.firewall.compiler.simulator import describe
from quorate.firewall.environment import collect
from quorate.firewall.loader import locked
from quorate.firewall.plan import Planner, Texts
from quorate.firewall.port_protection import protect_port
from quorate.firewall.ports import running_ports
from quorate.firewall.report import Question, ask
from quorate.node.host import Host

PACKETS = 200
MACS = {"host": "02:00:00:00:00:01", "outside": "02:00:00:00:00:02", "vmbr1/eth1": "02:00:00:00:00:03"}
MACS |= {"vm100": "02:00:00:00:01:00", "ct200": "02:00:00:00:02:00"}
PORTS = {"outside": "eth0", "vmbr1/eth1": "eth1", "vm100": "tap100i0", "ct200": "veth200i0"}
OWN = {4: "10.1.1.1", 6: "fd01::1"}
ROUTED = {4: [f"10.3.0.{n}" for n in range(2, 9)], 6: [f"fd03::{n}" for n in range(2, 9)]}
PEERS = {
    4: [f"10.{net}.1.{n}" for net in (1, 2) for n in range(2, 12)],
    6: [f"fd0{net}::{n:x}" for net in (1, 2) for n in range(2, 12)],
}
DPORTS = (22, 25, 53, 80, 81, 82, 139, 443, 5405, 8006)
MARK = b"probe"


def random_address(rng):
    version = rng.choice((4, 6))
    pool = PEERS[version] + ROUTED[version]
    first, last = sorted(rng.sample(pool, 2), key=ip_address)
    networks = {4: ("10.1.1.0/29", "10.2.0.0/16", "10.0.0.0/8"), 6: ("fd01::/125", "fd02::/16", "fd00::/8")}
    lists = ",".join(rng.sample(pool, rng.choice((2, 9))))
    return rng.choice((f"{first}-{last}", lists, rng.choice(networks[version]), "+some", "+dc/some", "lan"))


def random_rule(rng, kinds, interfaces):
    kind, action = rng.choice(kinds), rng.choice(("ACCEPT", "ACCEPT", "DROP", "REJECT"))
    action = "DROP" if (kind, action) == ("FORWARD", "REJECT") else action
    words = (
        [f"-i {rng.choice(interfaces)}"] if interfaces and kind != "FORWARD" and rng.random() < 0.2 else []
    )
    if kind == "GROUP":
        return " ".join([kind, rng.choice(("one", "two")), *words])
    if rng.random() < 0.2:
        action = f"{rng.choice(('Web', 'DNS', 'Ping', 'SMB', 'GRE'))}({action})"
    elif (proto := rng.choice(("tcp", "tcp", "udp", "udp", "icmp", "icmpv6", None))) in ("tcp", "udp"):
        dports = rng.choice(
            (",".join(map(str, rng.sample(DPORTS, rng.choice((1, 2, 6))))), "80:82", "1:1024")
        )
        words += [f"-p {proto}", *rng.sample((f"-dport {dports}", "-sport 20000:40000"), rng.randrange(3))]
    elif proto:
        words += [
            f"-p {proto}",
            *rng.sample(("-icmp-type echo-request", "-icmp-type 42/1"), rng.randrange(2)),
        ]
    for side in rng.sample(("source", "dest"), rng.choice((0, 1, 1, 1, 1, 2))):
        words.append(f"-{side} {random_address(rng)}")
    extra = rng.choice(("",) * 12 + (" -log info", ' # "; flush ruleset'))
    return "|" * (rng.random() < 0.1) + " ".join([kind, action, *words]) + extra


def random_file(rng, options, kinds, interfaces, sets):
    lines = ["[OPTIONS]", *(f"{key}: {rng.choice(values)}" for key, values in options.items())]
    for name, most in sets.items():
        entries = rng.sample([*PEERS[4], *PEERS[6], "10.1.0.0/16", "fd02::/16"], rng.randrange(most))
        lines += [f"[IPSET {name}]", *("!" * (rng.random() < 0.2) + entry for entry in entries)]
    lines += ["[RULES]", *(random_rule(rng, kinds, interfaces) for _ in range(rng.randrange(10)))]
    return "\n".join(lines) + "\n"


def random_files(rng, mode):
    policies = dict.fromkeys(("policy_in", "policy_out"), ("ACCEPT", "DROP", "REJECT"))
    kinds, bridges = ("IN", "IN", "OUT", "OUT", "FORWARD", "GROUP"), ("vmbr0", "vmbr1")
    options = {"enable": [1], "policy_forward": ("ACCEPT", "DROP"), **policies}
    cluster = random_file(rng, options, kinds, bridges, {"some": 20, "blacklist": 3, "management": 6})
    cluster += "[ALIASES]\nlan 10.2.1.0/29\n"
    for group in ("one", "two"):
        cluster += f"[group {group}]\n" + "".join(f"{random_rule(rng, kinds[:-1], ())}\n" for _ in range(4))
    options = {"enable": [int(mode == "host")], "tcpflags": (0, 1), "log_level_in": ("nolog", "info")}
    options |= {"protection_synflood": (0, 0, 1), "nf_conntrack_helpers": ("", "", "ftp,irc")}
    files = {
        "firewall/cluster.fw": cluster,
        "nodes/n1/host.fw": random_file(rng, options, kinds, bridges, {}),
    }
    for vmid in (100, 200) if mode == "guests" else ():
        sets = rng.choice(({}, {"some": 20}, {"ipfilter-net0": 40}))
        options = {"enable": (1, 1, 1, 1, 0), **policies}
        files[f"firewall/{vmid}.fw"] = random_file(
            rng, options, (*kinds[:4], "GROUP"), ("net0", "net1"), sets
        )
    return files


def checksum(data):
    total = sum(struct.unpack(f"!{(len(data) + 1) // 2}H", data.ljust(len(data) + len(data) % 2, b"\0")))
    return struct.pack("!H", 0xFFFF - (total % 0xFFFF or 0xFFFF))


def ip_packet(source, dest, protocol, sport=0, dport=0, number=0, icmp_type=None):
    """Build the first packet of a connection, which ends with `MARK` and its number."""
    src, dst, data = ip_address(source).packed, ip_address(dest).packed, MARK + struct.pack("!xH", number)
    code = {"tcp": 6, "udp": 17, "icmp": 1, "icmpv6": 58}[protocol]
    if code == 6:
        body, place = struct.pack("!HHIIHHHH", sport, dport, 1, 0, 0x5002, 1000, 0, 0) + data, 16
    elif code == 17:
        body, place = struct.pack("!HHHH", sport, dport, 8 + len(data), 0) + data, 6
    else:
        body, place = struct.pack("!BBHHH", icmp_type or (8 if code == 1 else 128), 0, 0, sport, 1) + data, 2
    pseudo = b"" if code == 1 else src + dst + struct.pack("!HH", code, len(body))
    body = body[:place] + checksum(pseudo + body) + body[place + 2 :]
    if len(src) == 16:
        return struct.pack("!IHBB", 6 << 28, len(body), code, 255) + src + dst + body
    head = struct.pack("!BBHIBB", 0x45, 0, 20 + len(body), 0, 64, code)
    return head + checksum(head + src + dst) + src + dst + body


def frame(source, dest, payload, ethertype=None, tags=0):
    macs = bytes.fromhex((dest + source).replace(":", ""))
    ethertype = ethertype or (0x0800 if payload[0] >> 4 == 4 else 0x86DD)
    return macs + b"\x81\x00\x00\x05" * tags + struct.pack("!H", ethertype) + payload


class Network:
    def __init__(self):
        os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})  # one queue, so that frames stay in order
        commands = [
            "link set lo up",
            *(f"link add vmbr{n} address {MACS['host']} up type bridge" for n in (0, 1)),
        ]
        for zone, port in PORTS.items():
            commands += [f"link add {port} up master vmbr{int('/' in zone)} type veth peer name far-{port}"]
            commands += [f"link set far-{port} addrgenmode none", f"link set far-{port} up"]
        for net, bridge, gateway, route in (
            (1, "vmbr0", "outside", "default"),
            (4, "vmbr1", "vmbr1/eth1", None),
        ):
            for own, via, routed in (
                (f"10.{net}.1.1/24", f"10.{net}.1.254", "10.3.0.0/16"),
                (f"fd0{net}::1/64", f"fd0{net}::fe", "fd03::/64"),
            ):
                commands += [f"address add {own} dev {bridge}{' nodad' * (':' in own)}"]
                commands += [
                    f"neigh add {via} lladdr {MACS[gateway]} dev {bridge}",
                    f"route add {route or routed} via {via}",
                ]
        commands += [
            f"neigh add {peer} lladdr {MACS['outside']} dev vmbr0" for v in (4, 6) for peer in PEERS[v][:10]
        ]
        for name in (
            "ipv4/conf/all/rp_filter",
            "ipv4/conf/default/rp_filter",
            "bridge/bridge-nf-call-iptables",
            "bridge/bridge-nf-call-ip6tables",
        ):
            with suppress(FileNotFoundError):
                Path(f"/proc/sys/net/{name}").write_text("0")
        subprocess.run(["ip", "-batch", "-"], input="\n".join(commands).encode(), check=True)
        for name in ("ipv4/ip_forward", "ipv6/conf/all/forwarding"):
            Path(f"/proc/sys/net/{name}").write_text("1")
        self.ends = {
            zone: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)) for zone in PORTS
        }
        for zone, end in self.ends.items():
            end.bind((f"far-{PORTS[zone]}", 0))
        families = {4: socket.AF_INET, 6: socket.AF_INET6}
        self.local = [socket.socket(f, socket.SOCK_RAW, p) for f in families.values() for p in (6, 17, 1, 58)]
        self.senders = {v: socket.socket(f, socket.SOCK_RAW, socket.IPPROTO_RAW) for v, f in families.items()}
        for zone, end in self.ends.items():  # the bridge learns the addresses
            end.send(frame(MACS[zone], "ff:ff:ff:ff:ff:ff", bytes(46), 0x88B5))

    def deliver(self, sender, receiver, data, dest=None):
        """Send a frame, or from the host a packet. Returns ACCEPT, DROP, or REJECT for a TCP reset."""
        if sender == "host":
            with suppress(PermissionError):
                self.senders[data[0] >> 4].sendto(data, (dest, 0))
        else:
            self.ends[sender].send(data)
        seen = {zone: [] for zone in (*PORTS, "host")}
        for _ in range(3):  # each round trip lets the packet and an answer pass one more queue
            with self.marker() as marker:
                marker.recv(100)
        for zone, end in (*self.ends.items(), *(("host", raw) for raw in self.local)):
            with suppress(BlockingIOError):
                while True:
                    seen[zone].append(end.recv(2000, socket.MSG_DONTWAIT))
        if any(packet.endswith(data[-16:]) for packet in seen[receiver]):
            return "ACCEPT"
        return "REJECT" if any(map(is_reset, seen[sender])) else "DROP"

    def marker(self):
        """Return a socket with a datagram that is queued behind everything sent so far."""
        marker = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        marker.settimeout(60)
        marker.bind(("127.0.0.1", 0))
        marker.sendto(b"x", marker.getsockname())
        return marker


def is_reset(data):
    offset = {b"\x08\x00": 34, b"\x86\xdd": 54}.get(data[12:14])
    return offset is not None and len(data) == offset + 20 and bool(data[offset + 13] & 4)


def create_host(root):
    settings = Settings(root=root)
    for directory in ("firewall", "nodes/n1/qemu-server", "nodes/n1/lxc"):
        (settings.mountpoint / directory).mkdir(parents=True)
    (settings.mountpoint / "local").symlink_to("nodes/n1")
    for path, nic in (
        ("qemu-server/100", f"virtio={MACS['vm100']}"),
        ("lxc/200", f"hwaddr={MACS['ct200']},ip=10.1.1.5/24"),
    ):
        (settings.mountpoint / f"nodes/n1/{path}.conf").write_text(f"net0: {nic},bridge=vmbr0,firewall=1\n")
    for port in PORTS.values():
        settings.at(f"/sys/class/net/{port}").mkdir(parents=True)
    return Host(settings=settings, node="n1", lookup=lambda name: [OWN[4]])


def load(host, files):
    for path, text in files.items():
        (host.settings.mountpoint / path).write_text(text)
    with locked(host) as loader:
        plan = Planner(host).plan(Texts.read(host, running_ports(host)), collect(host))
        for family in ("inet", "bridge"):
            if family in plan.tables:
                rendered = Rendered(plan.tables[family])
                if family in loader.tables and loader.tables[family].frame == rendered.inventory.frame:
                    # The loader would hide a wrong update behind a replacement
                    script = rendered.update(loader.tables[family], {})
                    subprocess.run(["nft", "--check", "-f", "-"], input=script.encode(), check=True)
                loader.load(rendered)
            else:
                loader.remove(family)
    return plan


def compare(host, network, mode, rng, sports, totals):
    plan = load(host, files := random_files(rng, mode))
    ways = [("outside", "host"), ("outside", "host"), ("host", "outside"), ("outside", "vmbr1/eth1")]
    if mode == "guests":
        ways = [
            ("outside", "vm100"),
            ("vm100", "outside"),
            ("vm100", "ct200"),
            ("ct200", "vm100"),
            ("ct200", "host"),
        ]
    for number in range(PACKETS):
        (sender, receiver), version = rng.choice(ways), rng.choice((4, 6))
        source, dest = rng.sample(PEERS[version], 2)
        source = OWN[version] if sender == "host" else source
        dest = {"host": OWN[version], "vmbr1/eth1": rng.choice(ROUTED[version])}.get(receiver, dest)
        protocol = rng.choice(("tcp", "tcp", "udp", "icmp" if version == 4 else "icmpv6"))
        sport, dport = sports.pop(), rng.choice(DPORTS)
        question = Question(
            sender=sender,
            receiver=receiver,
            protocol=protocol,
            source=source,
            dest=dest,
            sport=sport,
            dport=dport,
        )
        outcome = ask(host, question, plan).outcome
        data = ip_packet(source, dest, protocol, sport, dport, number)
        tags = int(mode == "guests" and receiver != "host" and rng.random() < 0.3)
        if sender != "host":
            data = frame(MACS[sender], MACS["host" if "/" in receiver else receiver], data, tags=tags)
        real, expected = network.deliver(sender, receiver, data, dest), outcome.action
        if expected == "REJECT" and (protocol != "tcp" or sender == "host" or outcome.is_silent):
            expected = "DROP"  # only resets are recognized
        assert real == expected, (real, question, tags, describe(outcome.origin), outcome.trace, files)
        totals[outcome.action, outcome.origin.rule is not None] += 1


def check_guest_options(host, network):
    """Check the frames that the simulator does not model."""
    vm, other, everybody = MACS["vm100"], MACS["outside"], "ff:ff:ff:ff:ff:ff"

    def arp(mac, address):
        body = (
            bytes.fromhex("0001080006040001" + mac.replace(":", "")) + ip_address(address).packed + bytes(10)
        )
        return frame(vm, everybody, body + MARK, 0x0806)

    def out(*packet, mac=vm, tags=0, **more):
        return frame(mac, other, ip_packet(*packet, **more), tags=tags)

    def icmpv6(source, number):
        return out(source, "ff02::1", "icmpv6", icmp_type=number)

    closed, listed = "policy_out: DROP", "[IPSET ipfilter-net0]\n10.1.1.5\nfd01::5"
    dhcp, foreign = out("0.0.0.0", "255.255.255.255", "udp", 68, 67), "02:00:00:00:09:09"
    cases = [
        ("", out("10.1.1.5", "10.1.1.9", "tcp", 1, 1, mac=foreign), "DROP"),
        ("", out("10.1.1.5", "10.1.1.9", "tcp", 1, 1, tags=1, mac=foreign), "DROP"),
        ("", arp(foreign, "10.1.1.5"), "DROP"),
        ("", out("10.1.1.5", "10.1.1.9", "tcp", 2, 1, tags=2), "DROP"),
        ("", icmpv6("fe80::ff:fe00:100", 134), "DROP"),
        ("macfilter: 0", out("10.1.1.5", "10.1.1.9", "tcp", 3, 1, mac=foreign), "ACCEPT"),
        ("radv: 1", icmpv6("fe80::ff:fe00:100", 134), "ACCEPT"),
        (f"{closed}\ndhcp: 0\nndp: 0", dhcp, "DROP"),
        (f"{closed}\ndhcp: 0\nndp: 0", icmpv6("fd01::5", 135), "DROP"),
        (closed, dhcp, "ACCEPT"),
        (closed, icmpv6("fd01::5", 135), "ACCEPT"),
        (closed, arp(vm, "10.1.1.5"), "ACCEPT"),
        (closed, frame(vm, everybody, bytes(40) + MARK, 0x8035), "ACCEPT"),
        ("layer2_protocols: ARP", arp(vm, "10.1.1.5"), "ACCEPT"),
        ("layer2_protocols: ARP", frame(vm, everybody, bytes(40) + MARK, 0x8863), "DROP"),
        (listed, arp(vm, "10.1.1.5"), "ACCEPT"),
        (listed, arp(vm, "0.0.0.0"), "ACCEPT"),
        (listed, arp(vm, "10.1.1.6"), "DROP"),
        (listed, dhcp, "ACCEPT"),
        (listed, icmpv6("::", 135), "ACCEPT"),
        (listed, icmpv6("fe80::ff:fe00:100", 136), "ACCEPT"),
        (listed, icmpv6("fd01::6", 136), "DROP"),
        ("ipfilter: 1", out("10.1.1.5", "10.1.1.9", "tcp", 4, 1), "DROP"),
    ]
    loaded = None
    for options, data, expected in cases:
        if options != loaded:
            load(host, {"firewall/100.fw": f"[OPTIONS]\nenable: 1\n{options}\n"})
        loaded = options
        assert network.deliver("vm100", "outside", data) == expected, (options, data.hex())


def check_new_ports(host, network):
    """Load two ports as their starts do, without a daemon: one creates the table, and one is merged."""
    with locked(host) as loader:
        loader.remove("bridge")
    for sport, (zone, vmid) in enumerate((("vm100", 100), ("ct200", 200)), 1):
        rules = f"[OPTIONS]\nenable: 1\n[RULES]\nIN ACCEPT -p tcp -dport {vmid}\n"
        (host.settings.mountpoint / f"firewall/{vmid}.fw").write_text(rules)
        protect_port(host, PORTS[zone], {"firewall": "1", "bridge": "vmbr0"}, MACS[zone])
        for dport, expected in ((vmid, "ACCEPT"), (1, "DROP")):
            data = frame(MACS["outside"], MACS[zone], ip_packet("10.9.9.1", "10.9.9.2", "tcp", sport, dport))
            assert network.deliver("outside", zone, data) == expected, (zone, dport)


def main(mode, seed, rounds):
    rng, network, totals = random.Random(seed), Network(), Counter()
    sports = rng.sample(range(2000, 65000), PACKETS * rounds)  # no packet belongs to an earlier connection
    with tempfile.TemporaryDirectory() as directory:
        host = create_host(Path(directory))
        for _ in range(rounds):
            compare(host, network, mode, rng, sports, totals)
        if mode == "guests":
            check_guest_options(host, network)
            check_new_ports(host, network)
    print(sorted(totals.items()))
    assert len(totals) == 6, "each verdict must come from a user's rule and from a built-in one"


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
