"""Generate the data that cloud-init reads in a guest: name, user, keys and network. Pure.

The instance ID is the SHA-1 of the user data and the network data as the original writes them. If one byte
differs, the guest takes itself for a new machine and replaces its SSH host keys. The first release with VMs
wrote slightly different data; its guests keep their IDs through `Surroundings.legacy_id`.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import field
from ipaddress import ip_interface
from typing import Final
from urllib.parse import unquote

from quorate.base.dataclass import dataclass
from quorate.config.guest import is_true
from quorate.guests.qemu.config.drives import Nic, nics
from quorate.guests.qemu.hardware.machine_type import windows_level
from quorate.schema.formats import split_list
from quorate.schema.properties import properties

TYPES: Final = ("nocloud", "configdrive2")
PARTS: Final = ("user", "network", "meta", "vendor")
KEYS: Final = (
    *("citype", "cicustom", "cipassword", "ciupgrade", "ciuser", "nameserver", "searchdomain", "sshkeys"),
    *(f"ipconfig{number}" for number in range(32)),
)
PASSWORD_HASH: Final = re.compile(r"\$(?:[156y]|2[aby])\$.+\$.+")

_LABELS: Final = {"nocloud": "cidata", "configdrive2": "config-2"}
_FILES: Final = {
    "nocloud": {
        "user": "user-data",
        "network": "network-config",
        "meta": "meta-data",
        "vendor": "vendor-data",
    },
    "configdrive2": {
        "user": "openstack/latest/user_data",
        "network": "openstack/content/0000",
        "meta": "openstack/latest/meta_data.json",
        "vendor": "openstack/latest/vendor_data.json",
    },
}
_NO_VENDOR_DATA: Final = {"nocloud": "", "configdrive2": "{}"}
"""cloud-init rejects the whole drive if a JSON file on it is empty."""
_PLAIN: Final = re.compile(r"(?!.*(?:: | #|[: ]$))[A-Za-z_$/][ -~]*")
_LEGACY_PLAIN: Final = re.compile(r"(?!.* \Z)[A-Za-z_$./][\w$./ @+=-]*")
_YAML_WORDS: Final = re.compile(r"(?i)true|false|yes|no|on|off|null|y|n|~")
_INDENT: Final = " " * 8


@dataclass(frozen=True, kw_only=True)
class Surroundings:
    """The inputs besides the config."""

    vmid: int
    search: str = ""
    servers: Sequence[str] = ()
    """The node's own DNS settings, for guests that have none."""
    custom: Mapping[str, str] = field(default_factory=dict)
    """Snippets by part, decoded with ``surrogateescape``: they may be compressed."""
    legacy_id: bool = False
    """Compute the instance ID as the first release with VMs did."""


def kind_of(conf: Mapping[str, str]) -> str:
    """Return the format that the guest expects. Raises ValueError."""
    kind = conf.get("citype", "configdrive2" if is_windows(conf) else "nocloud")
    if kind not in TYPES:
        raise ValueError(f"'citype': '{kind}' is not supported; use {' or '.join(TYPES)}")
    return kind


def is_windows(conf: Mapping[str, str]) -> bool:
    """Return whether the guest runs Cloudbase-Init instead of cloud-init."""
    return windows_level(conf.get("ostype", "")) > 0


def documents(
    conf: Mapping[str, str], around: Surroundings, *, shown_password: str | None = None
) -> dict[str, str]:
    """Return the guest's data by part. ``shown_password`` masks the real one. Raises ValueError."""
    kind, identity = kind_of(conf), instance_id(conf, around)
    if shown_password is not None and "cipassword" in conf:
        conf = {**conf, "cipassword": shown_password}
    return {
        "user": _user(conf, around.vmid, _yaml_string, legacy=around.legacy_id),
        "network": _network(conf, around),
        "meta": _meta(conf, identity),
        "vendor": _NO_VENDOR_DATA[kind],
        **around.custom,
    }


def instance_id(conf: Mapping[str, str], around: Surroundings) -> str:
    """Return the ID in the generated meta data. Raises ValueError.

    The original quotes nothing, even where YAML then misreads a value. The ID is computed from that text,
    while the guest gets quotes where it needs them.
    """
    legacy, custom = around.legacy_id, around.custom
    if legacy:
        custom = {part: _encode(text).decode("utf-8", "replace") for part, text in custom.items()}
    user = _user(conf, around.vmid, _legacy_yaml_string if legacy else str, legacy=legacy)
    network = _network(conf, around, legacy=legacy)
    text = custom.get("user", user) + custom.get("network", network)
    return hashlib.sha1(_encode(text), usedforsecurity=False).hexdigest()


def disc(conf: Mapping[str, str], around: Surroundings) -> tuple[str, dict[str, bytes]]:
    """Return the label and the files of the CD. Raises ValueError."""
    kind = kind_of(conf)
    return _LABELS[kind], {
        _FILES[kind][part]: _encode(text) for part, text in documents(conf, around).items()
    }


def ssh_keys(conf: Mapping[str, str], *, legacy: bool = False) -> list[str]:
    """Return the lines of ``sshkeys`` that are not empty."""
    text = unquote(conf.get("sshkeys", ""), errors="replace" if legacy else "surrogateescape")
    return [line.strip() for line in (text.splitlines() if legacy else text.split("\n")) if line.strip()]


def _user(conf: Mapping[str, str], vmid: int, quote: Callable[[str], str], *, legacy: bool) -> str:
    name, user = conf.get("name", f"VM{vmid}"), conf.get("ciuser")
    lines = ["#cloud-config", f"hostname: {quote(name.partition('.')[0])}", "manage_etc_hosts: true"]
    if (fqdn := _fqdn(name, conf.get("searchdomain", ""), legacy=legacy)) is not None:
        lines.append(f"fqdn: {quote(fqdn)}")
    if user is not None:
        lines.append(f"user: {quote(user)}")
    if user == "root":
        lines.append("disable_root: False")
    if "cipassword" in conf:
        lines.append(f"password: {quote(conf['cipassword'])}")
    if keys := ssh_keys(conf, legacy=legacy):
        lines += ["ssh_authorized_keys:", *(f"  - {quote(key)}" for key in keys)]
    lines += ["chpasswd:", "  expire: False"]
    if user != "root":
        lines += ["users:", "  - default"]
    if is_true(conf.get("ciupgrade", "1")):
        lines.append("package_upgrade: true")
    return "\n".join([*lines, ""])


def _fqdn(name: str, search: str, *, legacy: bool) -> str | None:
    if "." in name:
        return name
    if legacy:
        return f"{name}.{search.split()[0]}" if search.split() else None
    return f"{name}.{search}" if search else name


def _meta(conf: Mapping[str, str], identity: str) -> str:
    if kind_of(conf) == "nocloud":
        return f"instance-id: {identity}\n"
    meta: dict[str, object] = {"uuid": identity, "network_config": {"content_path": "/content/0000"}}
    if is_windows(conf):
        # Cloudbase-Init would make a hash itself the password.
        if "cipassword" in conf and not PASSWORD_HASH.fullmatch(conf["cipassword"]):
            meta["admin_pass"] = conf["cipassword"]
        if keys := ssh_keys(conf):
            meta["public_keys"] = {f"key-{index}": key for index, key in enumerate(keys)}
    return json.dumps(meta, indent=3) + "\n"


def _network(conf: Mapping[str, str], around: Surroundings, *, legacy: bool = False) -> str:
    split = str.split if legacy else split_list
    search = split(conf.get("searchdomain", around.search))
    servers = split(conf["nameserver"]) if "nameserver" in conf else list(around.servers)
    interfaces = [
        _Interface(f"eth{number}", nic, properties(text, "ip"))
        for number, nic in nics(conf)
        if (text := conf.get(f"ipconfig{number}"))
    ]
    if not legacy:
        interfaces.sort(key=lambda interface: interface.name)  # as text: eth10 before eth2
    if kind_of(conf) == "nocloud":
        lines = _version_1(interfaces, servers, search)
    else:
        lines = _interfaces_file(interfaces, servers, search, windows=is_windows(conf), legacy=legacy)
    return "".join(f"{line}\n" for line in lines)


@dataclass(frozen=True, slots=True)
class _Interface:
    name: str
    nic: Nic
    ipconfig: Mapping[str, str]

    def addresses(self) -> Iterator[tuple[str, str, str | None]]:
        """Yield the suffix of the keys ("" or "6"), the address or method, and the gateway."""
        for suffix in ("", "6"):
            if (ip := self.ipconfig.get(f"ip{suffix}")) is not None:
                yield suffix, ip, self.ipconfig.get(f"gw{suffix}")


def _version_1(interfaces: list[_Interface], servers: list[str], search: list[str]) -> Iterator[str]:
    """Yield cloud-init's first network format, which all its versions read."""
    yield from ("version: 1", "config:")
    for interface in interfaces:
        yield from ("    - type: physical", f"      name: {interface.name}")
        yield from (f"      mac_address: '{(interface.nic.mac or '').lower()}'", "      subnets:")
        for address in interface.addresses():
            yield from (f"      {line}" for line in _subnet(*address))
    yield "    - type: nameserver"
    for key, values in (("address", servers), ("search", search)):
        if values:
            yield from (f"      {key}:", *(f"      - '{value}'" for value in values))


def _subnet(suffix: str, ip: str, gateway: str | None) -> Iterator[str]:
    if ip == "dhcp":
        yield f"- type: dhcp{suffix or 4}"
    elif ip == "auto":
        yield "- type: ipv6_slaac"
    else:
        address = ip_interface(ip)
        yield f"- type: static{suffix}"
        yield f"  address: '{ip if suffix else address.ip}'"
        if not suffix:
            yield f"  netmask: '{address.netmask}'"
        if gateway:
            yield f"  gateway: '{gateway}'"


def _interfaces_file(
    interfaces: list[_Interface], servers: list[str], search: list[str], *, windows: bool, legacy: bool
) -> Iterator[str]:
    """Yield the format of Debian's /etc/network/interfaces."""
    is_cloudbase = windows and not legacy
    settings = (("dns_nameservers", servers), ("dns_search", search))
    dns = [f"{_INDENT}{key} {' '.join(values)}" for key, values in settings if values]
    if not is_cloudbase:
        yield from ("auto lo", "iface lo inet loopback", "", *([] if legacy else dns))
    for interface in interfaces:
        yield f"auto {interface.name}"
        for suffix, ip, gateway in interface.addresses():
            is_static = ip not in ("dhcp", "auto")
            yield f"iface {interface.name} inet{suffix} {'static' if is_static else ip}"
            if is_static:
                address = ip_interface(ip)
                # As typed: Python would shorten an IPv6 address and change its case.
                yield f"{_INDENT}address {address.ip if legacy else ip.partition('/')[0]}"
                yield f"{_INDENT}netmask {address.network.prefixlen if suffix else address.netmask}"
                if gateway:
                    yield f"{_INDENT}gateway {gateway}"
                if is_cloudbase and servers:
                    yield f"{_INDENT}dns-nameservers {' '.join(servers)}"
            if legacy:
                yield ""
    if legacy:
        yield from dns


def _yaml_string(value: str) -> str:
    """Quote a value unless YAML reads it as the same string."""
    if _PLAIN.fullmatch(value) and not _YAML_WORDS.fullmatch(value):
        return value
    text = _encode(value).decode("utf-8", "replace")
    return json.dumps(text, ensure_ascii=not text.isprintable())


def _legacy_yaml_string(value: str) -> str:
    return value if _LEGACY_PLAIN.fullmatch(value) and not _YAML_WORDS.fullmatch(value) else json.dumps(value)


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
