"""Queries and refreshes APT's package lists. Nothing here installs a package.

Everything raises CommandError.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.process.commands import CommandError, Runner
from quorate.node.apt.parsers import (
    Stanza,
    Upgrade,
    parse_origins,
    parse_relations,
    parse_simulation,
    parse_stanzas,
)

CLUSTER_PACKAGES: Final = (
    "quorate",
    "corosync",
    "corosync-qdevice",
    "libknet1",
    "fuse3",
    "qemu-system-x86",
    "lxc",
    "openssh-server",
    "python3",
)
"""The packages relevant to a cluster, in output order."""
QUERY_TIMEOUT: Final = 25.0
"""Seconds for one command. APT may have to rebuild its cache; a few of them must fit into one API call."""
REFRESH_TIMEOUT: Final = 1800.0
"""Seconds. APT has its own timeout for an unresponsive server, so this only aborts a very slow download."""

_LITERAL_NAMES: Final = ("-o", "APT::Cmd::Pattern-Only=true")
"""Otherwise APT takes an unknown name with '.' or '+' for a regular expression."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Package:
    """The version of a package that APT would install. ``installed``: the present one, if any."""

    name: str
    version: str
    installed: str | None
    architecture: str
    origin: str
    section: str
    priority: str
    title: str
    description: str


def refresh(run: Runner, *, quiet: bool = False) -> None:
    """Download the package lists, passing APT's output through. Fails if any repository does."""
    argv = ["apt-get", "update", "--error-on=any", "-qq" if quiet else "-q"]
    run(argv, timeout=REFRESH_TIMEOUT, interactive=True)


def available_updates(run: Runner) -> list[Package]:
    """Return what ``apt-get dist-upgrade`` would upgrade or add, according to the last refresh."""
    simulation = run(["apt-get", "--simulate", "dist-upgrade"], timeout=QUERY_TIMEOUT)
    return _describe(run, parse_simulation(simulation.stdout))


def installed_packages(run: Runner, names: Sequence[str]) -> list[tuple[Package, str]]:
    """Return those of ``names`` that are at least unpacked, each with dpkg's state, in the given order."""
    argv = ["dpkg-query", "--show", "--showformat", "${binary:Package} ${Version} ${db:Status-Status}\n"]
    result = run([*argv, *names], check=False)
    if result.status not in (0, 1):  # 1: some are unknown
        raise CommandError(argv[:2], f"exit code {result.status}", result.stderr)
    rows = (line.split(" ") for line in result.stdout.splitlines())
    present = {
        name.partition(":")[0]: (version, state)
        for name, version, state in rows
        if state not in ("not-installed", "config-files")
    }
    ordered = [name for name in names if name in present]
    if not ordered:
        return []
    candidates = {
        stanza.get("Package"): stanza.get("Version") for stanza in _show(run, ordered, "--no-all-versions")
    }
    wanted = [Upgrade(name, present[name][0], candidates.get(name, present[name][0])) for name in ordered]
    return [(package, present[package.name][1]) for package in _describe(run, wanted)]


def changelog(run: Runner, name: str, version: str | None = None) -> str:
    """Return the changelog of a version, by default the newest. APT downloads it unless it is installed."""
    package = name if version is None else f"{name}={version}"
    argv = ["apt-get", *_LITERAL_NAMES, "-qq", "changelog", "--", package]
    text = run(argv, timeout=QUERY_TIMEOUT).stdout
    if not text:
        raise CommandError(argv, "APT found no changelog")
    return text


def required_space(run: Runner, upgrades: Sequence[Upgrade]) -> int:
    """Return the bytes of their archives and files. dpkg keeps the old files until the new are complete."""
    names = [f"{upgrade.package}={upgrade.new}" for upgrade in upgrades]
    stanzas = {stanza.get("Package"): stanza for stanza in _show(run, names)}.values() if names else ()
    sizes = (
        (stanza.get(key), unit) for stanza in stanzas for key, unit in (("Size", 1), ("Installed-Size", 1024))
    )
    return sum(int(text) * unit for text, unit in sizes if text.isdecimal())


def replaced_packages(run: Runner, upgrades: Sequence[Upgrade], files: Mapping[str, Path]) -> set[str]:
    """Return the installed packages that an update newly ``Replaces``. ``files``: local ones, by package.

    dpkg drops a package whose files are all overwritten, and APT's simulation does not show that.
    """
    remote = [f"{each.package}={each.new}" for each in upgrades if each.package not in files]
    fields = {each.get("Package"): each.get("Replaces") for each in (_show(run, remote) if remote else ())}
    for name in files.keys() & {each.package for each in upgrades}:
        fields[name] = run(["dpkg-deb", "--field", str(files[name]), "Replaces"]).stdout
    if not any(fields.values()):
        return set()
    columns = "${db:Status-Status}\t${Package}\t${Version}\t${Replaces}\n"
    listing = run(["dpkg-query", "--show", f"--showformat={columns}"], timeout=QUERY_TIMEOUT).stdout
    rows = [line.split("\t")[1:] for line in listing.splitlines() if line.startswith("installed\t")]
    known = {name: parse_relations(replaces) for name, _, replaces in rows}
    # A package that is updated too gets its own files back
    versions = {name: version for name, version, _ in rows}
    for each in upgrades:
        versions.pop(each.package.partition(":")[0], None)

    def applies(name: str, operator: str, version: str) -> bool:
        argv = ["dpkg", "--compare-versions", versions.get(name, ""), operator, version]
        return name in versions and (not operator or run(argv, check=False).status == 0)

    def replaced(relations: Iterable[tuple[str, str, str]]) -> set[str]:
        return {relation[0] for relation in relations if applies(*relation)}

    return {
        name
        for package, field in fields.items()
        for name in replaced(parse_relations(field)) - replaced(known.get(package, ()))
    }


def _describe(run: Runner, upgrades: Sequence[Upgrade]) -> list[Package]:
    if not upgrades:
        return []
    stanzas: dict[tuple[str, str], Stanza] = {}
    for stanza in _show(run, [f"{upgrade.package}={upgrade.new}" for upgrade in upgrades]):
        name, version = stanza.get("Package"), stanza.get("Version")
        stanzas.setdefault((name, version), stanza)
        stanzas[f"{name}:{stanza.get('Architecture')}", version] = stanza
    origins = parse_origins(
        _apt_cache(run, "policy"), _apt_cache(run, "policy", *(upgrade.package for upgrade in upgrades))
    )
    return [
        _package(upgrade, stanzas.get(key, Stanza()), origins.get(key, ""))
        for upgrade in upgrades
        for key in [(upgrade.package, upgrade.new)]
    ]


def _package(upgrade: Upgrade, stanza: Stanza, origin: str) -> Package:
    title, *lines = (stanza.get("Description") or stanza.get("Description-en")).split("\n")
    return Package(
        name=upgrade.package,
        version=upgrade.new,
        installed=upgrade.old,
        architecture=stanza.get("Architecture"),
        origin=origin,
        section=stanza.get("Section"),
        priority=stanza.get("Priority"),
        title=title,
        description="\n".join("" if line == "." else line for line in lines),
    )


def _show(run: Runner, packages: Sequence[str], *options: str) -> list[Stanza]:
    try:
        return parse_stanzas(_apt_cache(run, "show", *options, *packages))
    except ValueError as err:
        raise CommandError(["apt-cache", "show"], f"unexpected output in {err}") from err


def _apt_cache(run: Runner, *arguments: str) -> str:
    return run(["apt-cache", *_LITERAL_NAMES, *arguments], timeout=QUERY_TIMEOUT).stdout
