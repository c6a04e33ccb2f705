"""Loads compiled tables into the kernel, each in one transaction. Other tables are never touched."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.base.process.commands import CommandError
from quorate.firewall import netlink
from quorate.firewall.compiler.nft_text import Counts, Inventory, Rendered, removal
from quorate.firewall.compiler.ruleset import GUESTS, TABLE
from quorate.firewall.errors import FirewallError
from quorate.firewall.state import State, read_json, store_json, store_text
from quorate.node.host import Host

LOCK_SECONDS: Final = 120.0
NFT_SECONDS: Final = 100.0
"""The largest configurations need a few seconds on an idle node."""
MAX_ERROR: Final = 400
"""Characters of nft's message, which quotes whole lines."""


class Loader:
    """The loaded tables. Change them only inside `locked`. Everything raises FirewallError."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._state = State(host.settings)
        stored = read_json(self._state.loaded)
        self._generation = stored.get("generation")
        self._identities: dict[str, str] = stored.get("identities", {})
        self._digests: dict[str, str] = stored.get("digests", {})
        self.is_suspect: bool = stored.get("suspect", False)
        """Whether another program has changed any table since the last `verify`. `damaged` sets it."""
        self.tables = {
            family: Inventory(
                t["frame"], {n: tuple(c) for n, c in t["chains"].items()}, t["sets"], t["ports"]
            )
            for family, t in stored.get("tables", {}).items()
        }

    def damaged(self) -> list[str]:
        """List the tables that another program has changed or removed."""
        with _errors("read the loaded rules"):
            if not self.tables or (generation := netlink.generation()) == self._generation:
                return []
            self.is_suspect = True
            damaged = [
                family
                for family, table in self.tables.items()
                if netlink.table_identity(family) != self._identities.get(family)
                or netlink.chain_lengths(family) != {name: n for name, (_, n) in table.chains.items() if n}
            ]
            if not damaged:
                self._generation = generation
            return damaged

    def verify(self) -> bool:
        """Return whether the tables are known to have none of the edits that `damaged` cannot see.

        If not, replace them and call `record_digests`. So a node without other users of nftables never
        pays for a digest.
        """
        if self.is_suspect and self._digests.keys() == self.tables.keys():
            with _errors("read the loaded rules"):
                self.is_suspect = any(netlink.content_digest(f) != d for f, d in self._digests.items())
            self.save()
        return not self.is_suspect

    def record_digests(self) -> None:
        """Call once all tables have been replaced. One that failed to load is tried again anyway."""
        with _errors("read the loaded rules"):
            digests = {f: netlink.content_digest(f) for f, table in self.tables.items() if table.frame}
            if netlink.generation() == self._generation:
                self._digests, self.is_suspect = digests, False
        self.save()

    def forget(self, family: str) -> None:
        """Make the next `load` replace the table. It still counts as loaded, so that `remove` works."""
        self.tables[family] = Inventory()
        self._digests.pop(family, None)

    def distrust(self) -> None:
        """Make the next `load` of each table replace it, and continue its hit counts."""
        self.tables = {family: replace(table, frame="") for family, table in self.tables.items()}

    def is_current(self, family: str, rendered: Rendered | None) -> bool:
        return self.tables.get(family) == (None if rendered is None else rendered.inventory)

    def load(self, rendered: Rendered) -> None:
        """Make the kernel's table equal to this one. Hit counts of rules that remain continue."""
        family = rendered.table.family
        loaded = self.tables.get(family, Inventory())
        if loaded == rendered.inventory:
            return
        try:
            if loaded.frame == rendered.inventory.frame:
                changed = [name for name in rendered.changed_chains(loaded) if name in loaded.chains]
                self._apply(family, rendered.update(loaded, _counts(family, changed)), rendered.inventory)
                return
        except FirewallError:
            pass  # the table may not be what we recorded; a replacement does not depend on that
        script = rendered.replacement(_counts(family, list(loaded.chains))) + _allowances(rendered)
        self._apply(family, script, rendered.inventory)

    def add(self, rendered: Rendered) -> bool:
        """Merge some guests' chains into the loaded table; return False if the whole table is needed."""
        new, loaded = rendered.inventory, self.tables.get(GUESTS)
        if loaded is None or loaded.frame != new.frame:
            return False
        changed = [name for name in rendered.changed_chains(loaded) if name in loaded.chains]
        if script := rendered.update(loaded, _counts(GUESTS, changed), is_partial=True):
            sets, ports = sorted({*loaded.sets, *new.sets}), sorted({*loaded.ports, *new.ports})
            self._apply(GUESTS, script, Inventory(new.frame, loaded.chains | new.chains, sets, ports))
        return True

    def remove(self, family: str) -> None:
        if family in self.tables:
            self._apply(family, removal(family), None)

    def save(self) -> None:
        tables = {
            family: {"frame": t.frame, "chains": t.chains, "sets": t.sets, "ports": t.ports}
            for family, t in self.tables.items()
        }
        with _errors("record the loaded rules"):
            content = {"generation": self._generation, "identities": self._identities, "tables": tables}
            content |= {"digests": self._digests, "suspect": self.is_suspect}
            store_json(self._state.loaded, content if tables else {})

    def _apply(self, family: str, script: str, inventory: Inventory | None) -> None:
        before = self.tables.get(family)
        with _errors(f"load table '{family} {TABLE}'"):
            store_text(self._state.script, script)
            generation = netlink.generation()
            self.forget(family)  # if we are killed before the result is recorded
            self.save()
            try:
                self._host.run(["nft", "-f", str(self._state.script)], timeout=NFT_SECONDS)
            except CommandError as err:
                self._record(family, before if netlink.generation() == generation else Inventory())
                raise FirewallError(f"cannot load table '{family} {TABLE}': {_cause(family, err)}") from err
            if script.startswith(removal(family)):
                self._identities[family] = netlink.table_identity(family)
            if self._generation == generation or len(self.tables) == 1:
                self._generation = generation + 1
            self._record(family, inventory)

    def _record(self, family: str, inventory: Inventory | None) -> None:
        if inventory is None:
            del self.tables[family]
        else:
            self.tables[family] = inventory
        self.save()


@contextmanager
def locked(host: Host) -> Iterator[Loader]:
    """Hold the node's firewall lock. Tables that another program has damaged are marked for replacement."""
    with _errors("lock the firewall"), file_lock(State(host.settings).lock, LOCK_SECONDS, mode=0o600):
        loader = Loader(host)
        for family in loader.damaged():
            loader.forget(family)
        loader.save()
        yield loader


def is_supported(host: Host, family: str, declaration: str) -> bool:
    """Check whether the kernel accepts a declaration in a table, without loading it."""
    script = f"table {family} {TABLE}-probe {{ {declaration}; }}"
    return host.run(["nft", "--check", script], check=False).status == 0


def _counts(family: str, chains: list[str]) -> Counts:
    with _errors("read the hit counts"):
        return {(c, key): sums for c in chains for key, sums in netlink.counts(family, c).items() if sums[0]}


def _allowances(rendered: Rendered) -> str:
    """Return the commands that carry the addresses of `temporary.allow_server` over into a new table."""
    family, frame = rendered.table.family, rendered.table.frame
    with _errors("read the temporary addresses"):
        return "".join(
            f"add element {family} {TABLE} {name} {{ {address} timeout {seconds}s }}\n"
            for name in (line.split()[1] for line in frame if line.startswith("set temporary"))
            for address, seconds in netlink.expiring_addresses(family, name).items()
        )


def _cause(family: str, err: CommandError) -> str:
    if not err.stderr.strip():
        return f"{err}; is the package 'nftables' installed?"
    text = " ".join(line.strip() for line in err.stderr.splitlines()[:2])[:MAX_ERROR]
    if family == GUESTS and "ct " in text:
        return f"filtering guests needs a kernel with the module nf_conntrack_bridge ({text})"
    return text


@contextmanager
def _errors(action: str) -> Iterator[None]:
    try:
        yield
    except (OSError, LockTimeoutError) as err:
        raise FirewallError(f"cannot {action}: {err}") from err
