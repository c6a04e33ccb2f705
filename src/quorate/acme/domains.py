"""What a node's certificate is for, and whether it can be ordered. Contacts no server."""

from __future__ import annotations

from collections.abc import Mapping

from quorate.acme.accounts import DEFAULT_ACCOUNT, Account, read_account
from quorate.acme.dns_hooks import require_hook
from quorate.acme.files import AcmeError, read_text
from quorate.acme.plugins import DNS, STANDALONE, Plugin, read_plugins
from quorate.base.dataclass import dataclass
from quorate.config import node as node_config
from quorate.config.node import NodeConfig
from quorate.node.host import Host
from quorate.schema.formats import split_list


@dataclass(frozen=True, slots=True)
class Domain:
    """``alias``: the domain to which a CNAME delegates its DNS challenge."""

    name: str
    plugin: str = STANDALONE
    alias: str = ""

    @property
    def record(self) -> str:
        return f"_acme-challenge.{self.alias or self.name.removeprefix('*.')}"


@dataclass(frozen=True, slots=True)
class Request:
    account: Account
    domains: Mapping[str, Domain]
    plugins: Mapping[str, Plugin]


def domains_of(config: NodeConfig) -> dict[str, Domain]:
    """Return them by name. Raises AcmeError."""
    if wrong := [key for key in config.other if key in node_config.OPTIONS and key.startswith("acme")]:
        raise AcmeError(f"the node's setting '{wrong[0]}' is invalid: correct it with 'pvenode config set'")
    listed = [Domain(name.lower()) for name in split_list(_setting(config, "acme").get("domains", ""))]
    for key in sorted(key for key in config.values if key.startswith("acmedomain")):
        entry = _setting(config, key)
        listed.append(
            Domain(entry["domain"].lower(), entry.get("plugin", STANDALONE), entry.get("alias", ""))
        )
    domains: dict[str, Domain] = {}
    for domain in listed:
        if domains.setdefault(domain.name, domain) is not domain:
            raise AcmeError(f"the node's ACME settings name the domain '{domain.name}' twice")
    return domains


def account_name(config: NodeConfig) -> str:
    return _setting(config, "acme").get("account", DEFAULT_ACCOUNT)


def plugins_named(config: NodeConfig) -> set[str]:
    """Unlike `domains_of`, this accepts faulty settings."""
    keys = (key for key in config.values if key.startswith("acmedomain"))
    named = {_setting(config, key).get("plugin", STANDALONE) for key in keys}
    return named | {STANDALONE} if _setting(config, "acme").get("domains") else named


def read_configs(host: Host) -> dict[str, NodeConfig]:
    """Return those of all nodes, by name."""
    return {path.name: read_config(host, path.name) for path in sorted(host.cfs.root.glob("nodes/*"))}


def read_config(host: Host, node: str = "") -> NodeConfig:
    return node_config.parse(read_text(host.cfs, node_config.path_of(node or host.node)))[0]


def read_request(host: Host) -> Request:
    """Return what this node would order. Raises AcmeError if that must fail, and CfsError."""
    config, (plugins, _) = read_config(host), read_plugins(host.cfs)
    domains = domains_of(config)
    if not domains:
        raise AcmeError("this node has no ACME domain: run 'pvenode config set --acmedomain0 DOMAIN'")
    for domain in domains.values():
        _check_plugin(host, domain, plugins.get(domain.plugin))
    return Request(read_account(host.cfs, account_name(config)), domains, plugins)


def _check_plugin(host: Host, domain: Domain, plugin: Plugin | None) -> None:
    subject = f"ACME plugin '{domain.plugin}' of the domain '{domain.name}'"
    if plugin is None or plugin.type not in (DNS, STANDALONE):
        raise AcmeError(f"{subject} does not exist: add it with 'pvenode acme plugin add'")
    if plugin.is_disabled or not plugin.is_for(host.node):
        raise AcmeError(f"{subject} is disabled, or restricted to other nodes")
    if plugin.type == DNS:
        require_hook(host.settings, plugin.values.get("api", ""))
        _ = plugin.variables(), plugin.delay
    elif domain.name.startswith("*.") or domain.alias:
        raise AcmeError(f"the domain '{domain.name}' has a wildcard or an alias, which needs a DNS plugin")


def _setting(config: NodeConfig, key: str) -> dict[str, str]:
    values = config.values.get(key)
    return {name: str(value) for name, value in values.items()} if isinstance(values, Mapping) else {}
