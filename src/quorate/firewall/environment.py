"""Collects what the automatic rules derive from: Corosync's links, members, networks and servers."""

from __future__ import annotations

import ipaddress
import json
import re
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Final

from quorate.cfs.errors import CfsError
from quorate.config import datacenter
from quorate.config.availability.fence import FENCE_FILE, parse_fence_config
from quorate.config.backup.repository import remote_address
from quorate.config.ceph import CephConf, CephConfError
from quorate.config.fw.model import TCP, UDP, Network, Service
from quorate.config.fw.values import parse_network
from quorate.config.lines import decode
from quorate.config.sites.records import PORT as SITE_PORT, Site, parse_site
from quorate.config.storage import mount_port, parse_storages
from quorate.corosync.conf import ConfError, CorosyncConf, node_links, parse, text_of
from quorate.corosync.conf_verify import resolve
from quorate.firewall.compiler.automatic import CEPH, CEPH_OSDS, Environment, GuestNetworks, Link, Server
from quorate.firewall.compiler.ruleset import numbers
from quorate.firewall.endpoints import SERVER_KEYS, split_endpoint
from quorate.firewall.state import State, read_json
from quorate.node.host import Host
from quorate.node.net.addresses import parse_links
from quorate.node.net.altnames import alternative_names
from quorate.node.net.vnet_ports import TRAFFIC_FILE
from quorate.schema.formats import is_ip, split_list

LOOKUP_SECONDS: Final = 0.2
"""How long one collection waits for name servers. Later answers are used by the next one."""
REFRESH_SECONDS: Final = 60.0
SCTP: Final = 132

_CLUSTER_FILES: Final = ("corosync.conf", datacenter.FILE, "storage.cfg", "ceph.conf", FENCE_FILE)
_SITES: Final = "sites/peers/*.json"
_SITE: Final = "site "
"""Precedes a site's name among the sources."""
_ALL_PORTS: Final = (Service(TCP), Service(UDP))
_STORAGE_SERVICES: Final = {
    "nfs": _ALL_PORTS,  # mountd and the lock manager have no fixed ports
    "cifs": (Service(TCP, dports=numbers(139, 445)),),
    "iscsi": (Service(TCP, dports=numbers(3260)),),
    "rbd": CEPH,
    "cephfs": CEPH,
}


class Resolver:
    """Resolves names in the background, and keeps the last addresses of those that no longer resolve."""

    def __init__(self, host: Host) -> None:
        self._lookup = host.lookup
        self.known: dict[str, list[str]] = read_json(State(host.settings).names).get("names", {})
        self._started: dict[str, tuple[float, threading.Thread]] = {}
        self.deadline = 0.0

    def __call__(self, name: str) -> list[str]:
        if is_ip(name):
            return [name]
        started, thread = self._started.get(name, (0.0, None))
        if thread is None or (not thread.is_alive() and time.monotonic() - started > REFRESH_SECONDS):
            thread = threading.Thread(target=self._resolve, args=(name,), daemon=True)
            self._started[name] = time.monotonic(), thread
            thread.start()
        thread.join(max(0.0, self.deadline - time.monotonic()))
        return self.known.get(name, [])

    def allow_waiting(self) -> None:
        """Let the following lookups wait for name servers, for `LOOKUP_SECONDS` in all."""
        self.deadline = time.monotonic() + LOOKUP_SECONDS

    def expire(self) -> None:
        """Resolve all names again, as after a change of ``/etc/hosts``."""
        self._started = {name: entry for name, entry in self._started.items() if entry[1].is_alive()}

    def _resolve(self, name: str) -> None:
        with suppress(OSError):
            self.known = {**self.known, name: list(self._lookup(name))}


def read_sources(host: Host) -> dict[str, bytes]:
    """Read the files that `collect` depends on; cheap enough to poll. Missing ones are empty."""
    local = {
        "local corosync.conf": host.settings.corosync_conf,
        "resolv.conf": host.settings.at("/etc/resolv.conf"),
        "hosts": host.settings.at("/etc/hosts"),
        "guest networks": host.settings.at(TRAFFIC_FILE),
    }
    sources = dict.fromkeys((*local, *_CLUSTER_FILES, "members"), b"")
    for name, path in local.items():
        with suppress(OSError):
            sources[name] = path.read_bytes()
    sources |= read_cluster_sources(host)
    for path in sorted(host.cfs.root.glob(_SITES)):
        with suppress(FileNotFoundError):
            sources[f"{_SITE}{path.stem}"] = host.cfs.read(str(path.relative_to(host.cfs.root)))
    with suppress(CfsError):
        sources["members"] = " ".join(
            filter(None, (m.ip for m in host.cfs.members().nodes.values()))
        ).encode()
    return sources


def read_cluster_sources(host: Host) -> dict[str, bytes]:
    """Read the files that `infrastructure` depends on. Raises CfsError."""
    sources = dict.fromkeys(_CLUSTER_FILES, b"")
    for name in _CLUSTER_FILES:
        with suppress(FileNotFoundError):
            sources[name] = host.cfs.read(name)
    return sources


def infrastructure(host: Host, resolver: Resolver) -> list[Network]:
    """Return Ceph's networks, and the storage servers, QDevice and fence devices. Raises CfsError."""
    sources = read_cluster_sources(host)
    resolver.allow_waiting()
    servers = (
        *(
            server
            for conf in _corosync_confs(sources["corosync.conf"])
            for server in _qdevice(conf, resolver)
        ),
        *_storage_servers(decode(sources["storage.cfg"]), None, resolver),
        *_fence_devices(decode(sources[FENCE_FILE]), resolver),
    )
    addresses = [address for server in servers for address in server.addresses or ()]
    return [*addresses, *_ceph_networks(decode(sources["ceph.conf"]))]


def collect(
    host: Host, sources: Mapping[str, bytes] | None = None, resolver: Resolver | None = None
) -> Environment:
    """Raises CfsError, CommandError."""
    sources = sources or read_sources(host)
    resolver = resolver or Resolver(host)
    resolver.allow_waiting()
    interfaces = _own_networks(host)
    # Corosync reads the local file, which differs from the cluster's during a join or a repair
    confs = list(_corosync_confs(sources["corosync.conf"], sources["local corosync.conf"]))
    links = tuple(dict.fromkeys(link for conf in confs for link in _links(conf, host.node, resolver)))
    peers = [address for link in links for _, address in link.peers]
    names = [name for conf in confs for name in conf.nodes if name != host.node]
    named = [address for name in names for address in _networks(resolver(name)) if _is_remote(address)]
    own = [address for address in _networks(resolver(host.node)) if address in interfaces]
    on_links = [interfaces[link.own] for link in links if link.own in interfaces]
    sites = _sites(sources)
    return Environment(
        node=host.node,
        local_networks=tuple(dict.fromkeys(interfaces[address] for address in own)),
        is_clustered=bool(confs),
        links=links,
        link_networks=tuple(on_links if confs else interfaces.values()),
        members=tuple(sorted({*peers, *named, *_networks(decode(sources["members"]).split())})),
        transfer_networks=_transfer_networks(decode(sources[datacenter.FILE])),
        ceph_networks=_ceph_networks(decode(sources["ceph.conf"])),
        main_names=tuple((other, name) for name, others in alternative_names().items() for other in others),
        guest_networks=_guest_networks(sources.get("guest networks", b"")),
        has_invited_site=any(
            each.is_invited or not (each.addresses or each.migration) for each in sites.values()
        ),
        servers=(
            *_name_servers(decode(sources["resolv.conf"])),
            *(server for conf in confs for server in _qdevice(conf, resolver)),
            *_storage_servers(decode(sources["storage.cfg"]), host.node, resolver),
            *_fence_devices(decode(sources[FENCE_FILE]), resolver),
            *_joined_sites(sites, resolver),
        ),
    )


def _sites(sources: Mapping[str, bytes]) -> dict[str, Site]:
    """A damaged record opens nothing; health reports it."""
    sites = {}
    for name in (name for name in sources if name.startswith(_SITE)):
        with suppress(ValueError):
            sites[name.removeprefix(_SITE)] = parse_site(json.loads(sources[name]))
    return sites


def _joined_sites(sites: Mapping[str, Site], resolver: Resolver) -> Iterator[Server]:
    for name, site in sites.items():
        for server, port in map(split_endpoint, site.addresses):
            services = (Service(TCP, dports=numbers(port or SITE_PORT)),)
            yield Server(f"site '{name}'", services, _networks(resolver(server)))


def _guest_networks(content: bytes) -> GuestNetworks:
    if not content:
        return GuestNetworks()
    keys = json.loads(content)
    return GuestNetworks(
        tuple(keys["ports"]), *(_networks(keys[k]) for k in ("peers", "subnets", "gateways"))
    )


def _own_networks(host: Host) -> dict[Network, Network]:
    """Map this node's addresses to their networks."""
    shown = host.run(["ip", "-json", "address", "show", "scope", "global"]).stdout
    return {
        parse_network(info["local"]): parse_network(f"{info['local']}/{info['prefixlen']}")
        for link in parse_links(shown)
        for info in link["addr_info"]
    }


def _networks(texts: Iterable[str]) -> tuple[Network, ...]:
    networks = []
    for text in texts:
        with suppress(ValueError):
            networks.append(parse_network(text.partition("%")[0]))
    return tuple(sorted(networks))


def _is_remote(address: Network) -> bool:
    return not (ipaddress.IPv4Address if address.version == 4 else ipaddress.IPv6Address)(
        address.first
    ).is_loopback


def _corosync_confs(*contents: bytes) -> Iterator[CorosyncConf]:
    for content in dict.fromkeys(filter(None, contents)):
        with suppress(ConfError):
            yield parse(content)


def _links(conf: CorosyncConf, node: str, resolver: Resolver) -> Iterator[Link]:
    """Yield this node's links; under another name, as during a rename, it is not known which they are."""
    addresses = {
        (name, number): address
        for name, section in conf.nodes.items()
        for number, text in node_links(section).items()
        for address in _networks([resolve(text, conf.totem, resolver) or ""])
    }
    for (name, number), own in addresses.items():
        if name == node or node not in conf.nodes:
            options = conf.interfaces.get(str(number), {})
            port = text_of(options, "mcastport") or ""
            peers = tuple((other, a) for (other, n), a in addresses.items() if n == number and other != name)
            protocol = SCTP if text_of(options, "knet_transport") == "sctp" else UDP
            is_port = port.isascii() and port.isdecimal() and int(port) < 65536
            yield Link(number, own, peers, int(port) if is_port else 5405 + number, protocol)


def _transfer_networks(text: str) -> tuple[Network, ...]:
    options = datacenter.parse(text)[0]
    settings = [options.get(key) for key in ("migration", "replication")]
    return _networks(str(value.get("network")) for value in settings if isinstance(value, dict))


def _ceph_networks(text: str) -> tuple[Network, ...]:
    try:
        conf = CephConf(text)
    except CephConfError:
        return ()
    return _networks(
        n for key in ("public", "cluster") for n in split_list(conf.get("global", f"{key}_network"))
    )


def _name_servers(text: str) -> Iterator[Server]:
    addresses = _networks(re.findall(r"^\s*nameserver\s+(\S+)", text, re.MULTILINE))
    yield Server("name server", tuple(Service(p, dports=numbers(53)) for p in (UDP, TCP)), addresses)


def _qdevice(conf: CorosyncConf, resolver: Resolver) -> Iterator[Server]:
    device = conf.quorum.get("device")
    net = device.get("net") if isinstance(device, dict) else None
    if isinstance(net, dict) and (name := text_of(net, "host")):
        port = split_endpoint(f"host:{text_of(net, 'port')}")[1] or 5403
        # SSH: 'pvecm qdevice' has the server sign certificates
        yield Server("QDevice", (Service(TCP, dports=numbers(22, port)),), _networks(resolver(name)))


def _storage_servers(text: str, node: str | None, resolver: Resolver) -> Iterator[Server]:
    """Yield the servers of one node's storages, or with None of all."""
    for name, storage in parse_storages(text).items():
        if node is not None and not storage.covers(node):
            continue
        if address := remote_address(storage.options):
            ports = (Service(TCP, dports=numbers(address.port)),)
            yield Server(f"storage '{name}'", ports, _networks(resolver(address.host)))
        services = _STORAGE_SERVICES.get(storage.kind)
        if services is None:
            continue
        if storage.kind == "cifs":
            with suppress(ValueError):  # the mount reports it
                services = (Service(TCP, dports=numbers(139, 445, mount_port(storage) or 445)),)
        for key in SERVER_KEYS:
            for endpoint in split_list(str(storage.options.get(key, ""))):
                server, port = split_endpoint(endpoint)
                own_port = () if port is None else (Service(TCP, dports=numbers(port)),)
                yield Server(f"storage '{name}'", services + own_port, _networks(resolver(server)))
        if "monhost" in storage.options:  # only the monitors know where the OSDs are
            yield Server(f"OSDs of storage '{name}'", CEPH_OSDS, None)


def _fence_devices(text: str, resolver: Resolver) -> Iterator[Server]:
    config = parse_fence_config(text)
    entries = [device.options for device in config.devices.values()]
    entries += [connection.options for connection in config.connections]
    names = [options[key] for options in entries for key in ("ip", "ipaddr") if key in options]
    addresses = _networks(address for name in names for address in resolver(split_endpoint(name)[0]))
    yield Server("fence device", _ALL_PORTS, addresses)
