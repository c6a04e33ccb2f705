"""Reads and changes the fence devices. Secrets are stored below ``priv`` and never returned to a client."""

from __future__ import annotations

import copy
import hashlib
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from quorate.base.dataclass import dataclass
from quorate.base.errors import raising
from quorate.cfs.client import Cfs
from quorate.cfs.ha_store import HA_LOCK
from quorate.config.availability.fence import (
    FENCE_FILE,
    SECRETS_FILE,
    WHOLE_DEVICE,
    Connection,
    Device,
    FenceConfig,
    Options,
    Secrets,
    dump_secrets,
    edit_lines,
    is_secret,
    parse_fence_config,
    parse_secrets,
)
from quorate.config.lines import decode, encode
from quorate.ha.fencing.agents import TIMING_OPTIONS, Agent, load_agent
from quorate.ha.fencing.errors import FenceError
from quorate.node.host import Host


@dataclass(frozen=True, slots=True)
class FenceFiles:
    text: str
    config: FenceConfig
    secrets: Secrets
    digest: str

    def device(self, name: str) -> Device:
        """Raises FenceError if there is no such device."""
        if name not in self.config.devices:
            raise FenceError(f"no such fence device '{name}'")
        return self.config.devices[name]


def read_fence_config(cfs: Cfs) -> FenceConfig:
    """Return the devices without their stored secrets. Raises CfsError."""
    return _parse(cfs, decode(_read(cfs, FENCE_FILE)))


def _parse(cfs: Cfs, text: str) -> FenceConfig:
    return parse_fence_config(text, cfs.members().nodes if text else ())


def read_fence_files(cfs: Cfs) -> FenceFiles:
    """Return the devices and their secrets; only root can. Raises CfsError or FenceError."""
    # In the reverse order of writing, so that a new address is never paired with the old password.
    content = _read(cfs, FENCE_FILE)
    with raising(FenceError, ValueError):
        secrets = parse_secrets(_read(cfs, SECRETS_FILE))
    text = decode(content)
    digest = hashlib.sha1(content, usedforsecurity=False).hexdigest()
    return FenceFiles(text, _parse(cfs, text), secrets, digest)


@dataclass(slots=True)
class _Draft:
    """A device that is being changed. Options have their current names and include the secrets."""

    agent: Agent
    options: dict[str, str]
    outlets: list[Connection]

    def destinations(self) -> set[tuple[str, str, frozenset[tuple[str, str]]]]:
        """Return, for every secret in use, its scope, its name and the options that decide where it goes."""
        uses = set()
        for outlet in [Connection("", WHOLE_DEVICE, {}), *self.outlets]:
            options = {**self.options, **outlet.options}
            route = frozenset(
                (key, value)
                for key, value in options.items()
                if not is_secret(key) and key != "plug" and key not in TIMING_OPTIONS
            )
            for key in filter(is_secret, options):
                uses.add((outlet.node if key in outlet.options else WHOLE_DEVICE, key, route))
        return uses


class DeviceStore:
    """Changes the devices under the HA lock. All methods raise FenceError or CfsError.

    ``as_root``: the caller is root@pam, to whom the limits of `Agent.require_unrestricted` do not apply.
    """

    def __init__(self, host: Host, *, as_root: bool, digest: str | None = None) -> None:
        self._host = host
        self._cfs = host.cfs
        self._as_root = as_root
        self._digest = digest

    def add(self, name: str, agent_name: str, options: Options, node: str | None = None) -> None:
        """Define a device, and connect ``node`` to it if one is given."""
        agent = load_agent(self._host.settings, agent_name)
        draft = _Draft(agent, agent.validate(options), [self._outlet(name, node, {})] if node else [])
        with self._locked() as files:
            if name in files.config.devices:
                raise FenceError(f"fence device '{name}' already exists")
            self._check(draft)
            self._save(files, name, draft)

    def update(self, name: str, options: Options, delete: Collection[str] = ()) -> None:
        """Set and delete options of a device."""
        with self._locked() as files:
            before = self._load(files, name)
            deleted = {before.agent.aliases.get(key, key) for key in delete}
            if unset := sorted(deleted - before.options.keys()):
                raise FenceError(f"fence device '{name}' has no option {', '.join(map(repr, unset))}")
            changes = before.agent.validate(options)
            kept = {key: value for key, value in before.options.items() if key not in deleted}
            draft = replace(before, options=kept | changes)
            self._check(draft, before, {(WHOLE_DEVICE, key) for key in changes})
            self._save(files, name, draft)

    def remove(self, name: str) -> None:
        """Remove a device, its connections and its secrets."""
        with self._locked() as files:
            files.device(name)
            self._save(files, name, None)

    def connect(self, name: str, node: str, options: Options) -> None:
        """Connect a node to a device, replacing its previous connection."""
        with self._locked() as files:
            before = self._load(files, name)
            outlet = self._outlet(name, node, before.agent.validate(options))
            others = [other for other in before.outlets if other.node != node]
            draft = replace(before, outlets=[*others, outlet])
            self._check(draft, before, {(node, key) for key in outlet.options})
            self._save(files, name, draft)

    def disconnect(self, name: str, node: str) -> None:
        with self._locked() as files:
            files.device(name)
            lines = [outlet.line for outlet in files.config.connections_of(node) if outlet.device == name]
            if not lines:
                raise FenceError(f"node '{node}' is not connected to fence device '{name}'")
            secrets = copy.deepcopy(files.secrets)
            secrets.get(name, {}).pop(node, None)
            self._cfs.write(FENCE_FILE, encode(edit_lines(files.text, dict.fromkeys(lines))))
            self._write_secrets(files, secrets)

    def _outlet(self, name: str, node: str, options: Options) -> Connection:
        nodes = self._cfs.members().nodes.keys() or {self._host.node}
        if node not in nodes:
            raise FenceError(f"no such node '{node}'; the cluster has {', '.join(sorted(nodes))}")
        return Connection(name, node, options)

    def _load(self, files: FenceFiles, name: str) -> _Draft:
        """Return a stored device. Its options are not validated, so that wrong ones can be deleted."""
        device = files.device(name)
        agent = load_agent(self._host.settings, device.agent)
        secrets = files.secrets.get(name, {})

        def merge(options: Options, scope: str) -> dict[str, str]:
            merged = {**options, **secrets.get(scope, {})}
            return {agent.aliases.get(key, key): value for key, value in merged.items()}

        outlets = [
            replace(outlet, options=merge(outlet.options, outlet.node))
            for outlet in files.config.connections
            if outlet.device == name
        ]
        return _Draft(agent, merge(device.options, WHOLE_DEVICE), outlets)

    def _check(
        self, draft: _Draft, before: _Draft | None = None, supplied: Collection[tuple[str, str]] = ()
    ) -> None:
        draft.agent.validate(draft.options)
        for outlet in draft.outlets:
            draft.agent.require_complete(draft.options | draft.agent.validate(outlet.options))
        if self._as_root:
            return
        for options in (draft.options, *(outlet.options for outlet in draft.outlets)):
            draft.agent.require_unrestricted(options)
        if before is None:
            return
        for scope, key in sorted({use[:2] for use in draft.destinations() - before.destinations()}):
            if (scope, key) not in supplied:
                owner = f"node '{scope}'" if scope else "the device"
                raise FenceError(
                    f"this change could send the stored '{key}' of {owner} elsewhere:"
                    " enter it again, or make the change as root@pam"
                )

    def _save(self, files: FenceFiles, name: str, draft: _Draft | None) -> None:
        """Write a device and its connections in place, moving all secrets out of the public file."""
        old = files.config.devices.get(name)
        replaced: dict[int, Device | Connection | None] = {
            outlet.line: None for outlet in files.config.connections if outlet.device == name
        }
        if old is not None:
            replaced[old.line] = None
        secrets = {device: nodes for device, nodes in files.secrets.items() if device != name}
        added: list[Device | Connection] = []
        if draft is not None:
            secrets[name] = {WHOLE_DEVICE: _select(draft.options, secret=True)}
            secrets[name] |= {outlet.node: _select(outlet.options, secret=True) for outlet in draft.outlets}
            entries: list[Device | Connection] = [
                Device(name, draft.agent.name, draft.options, old.line if old else 0),
                *draft.outlets,
            ]
            for entry in entries:
                public = replace(entry, options=_select(entry.options, secret=False))
                if entry.line:
                    replaced[entry.line] = public
                else:
                    added.append(public)
        self._write_secrets(files, secrets)
        self._cfs.make_directory("ha")
        self._cfs.write(FENCE_FILE, encode(edit_lines(files.text, replaced, added)))

    def _write_secrets(self, files: FenceFiles, secrets: Secrets) -> None:
        if dump_secrets(secrets) != dump_secrets(files.secrets):
            self._cfs.write(SECRETS_FILE, dump_secrets(secrets), mode=0o600)

    @contextmanager
    def _locked(self) -> Iterator[FenceFiles]:
        with self._cfs.lock(HA_LOCK):
            files = read_fence_files(self._cfs)
            if self._digest is not None and self._digest != files.digest:
                raise FenceError("detected modified configuration - file changed by other user? Try again.")
            yield files


def _select(options: Mapping[str, str], *, secret: bool) -> dict[str, str]:
    return {key: value for key, value in options.items() if is_secret(key) == secret}


def _read(cfs: Cfs, path: str) -> bytes:
    try:
        return cfs.read(path)
    except FileNotFoundError:
        return b""
