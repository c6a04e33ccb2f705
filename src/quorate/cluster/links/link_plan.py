"""Plan link and address changes as steps that each leave the cluster working. Pure.

Corosync cannot change the address of an active link, so the link is removed and added again. Meanwhile
another link carries the traffic, if necessary a temporary spare.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from itertools import combinations
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.cluster.links.link_move import Move, noting, options_of, under_way
from quorate.corosync.conf import CorosyncConf, Section, node_links
from quorate.corosync.conf_verify import MAX_LINKS
from quorate.schema.formats import plain_ip

BY_LINK_0: Final = "Corosync counts the nodes by their addresses there"
WHY_NOT: Final = "Do the nodes have these addresses, and does a firewall let UDP ports 5405 to 5412 pass?"

Pair = frozenset[str]
Connected = Mapping[Pair, frozenset[int]]
"""Two nodes that are online -> the links over which they reach each other."""


@dataclass(frozen=True, slots=True)
class Step:
    """One change of corosync.conf. ``links`` have to connect all online nodes before the next one."""

    title: str
    conf: CorosyncConf
    links: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class LinkPlan:
    """The steps of a change. ``refusal``: why the change is refused, and what to do first."""

    steps: tuple[Step, ...] = ()
    refusal: str | None = None
    warnings: tuple[str, ...] = field(default=())
    back: str = ""
    """The rollback command, valid after any step; empty if there is none."""


def numbers(conf: CorosyncConf) -> list[int]:
    return sorted({number for node in conf.nodes.values() for number in node_links(node)})


def listed(conf: CorosyncConf) -> list[dict[str, Any]]:
    """Every link with ``link``, ``priority`` and ``addresses`` by node."""
    return [
        {
            "link": number,
            "priority": _priority(conf, number) or 1,
            "addresses": {
                name: address
                for name, node in conf.nodes.items()
                if (address := node_links(node).get(number)) is not None
            },
        }
        for number in numbers(conf)
    ]


@dataclass(frozen=True, slots=True)
class Unfinished:
    """An incomplete address change. Use ``address`` to resume, or ``before`` (if set) to roll back."""

    node: str
    link: int
    address: str
    before: str = ""


def begun(conf: CorosyncConf) -> Unfinished | None:
    if (move := under_way(conf)) is None:
        return None
    node = _mover(conf, move)
    old = move.before.get(node, "")
    new = move.address if node == move.node else old
    return Unfinished(node, move.link, new, old if old != new else "")


def unfinished(conf: CorosyncConf) -> str:
    """Describe the incomplete change that must first be finished or rolled back; empty if there is none."""
    move, left = under_way(conf), begun(conf)
    if move is None or left is None:
        return ""
    back = f", or back with '{_readdress(left.node, {left.link: left.before})}'" if left.before else ""
    return (
        f"the change of the address of '{move.node}' on link {left.link} is not finished. Unless its command"
        f" still runs, go on with '{_readdress(left.node, {left.link: left.address})}'{back}"
    )


def plan_add(
    conf: CorosyncConf,
    number: int,
    addresses: Mapping[str, str],
    priority: int | None = None,
    connected: Connected | None = None,
) -> LinkPlan:
    """Plan adding a link to all nodes."""
    addresses = {name: plain_ip(address) for name, address in addresses.items()}
    move = under_way(conf)
    if move is not None and move.spare is not None and number in (move.link, move.spare):
        return LinkPlan(refusal=unfinished(conf))
    if number in numbers(conf):
        there = f"link {number} is there already"
        if missing := pairs_without(connected or {}, [number]):
            back = (
                f"To go back run 'pvecm link remove {number}'" if number else f"It has to stay, {BY_LINK_0}"
            )
            return LinkPlan(refusal=f"{there}, but does not connect {'; '.join(missing)}. {WHY_NOT} {back}")
        return LinkPlan(refusal=f"{there}: see 'pvecm link list'")
    if problem := _wrong_addresses(conf, addresses):
        return LinkPlan(refusal=problem)
    changed = _with_link(conf, number, addresses, _interface(number, priority))
    if move is not None:
        changed = noting(changed, move)
    back = f"pvecm link remove {number}" if number else ""  # see BY_LINK_0
    return LinkPlan((Step(f"Add link {number}", changed, (number,)),), back=back)


def plan_remove(conf: CorosyncConf, number: int, connected: Connected) -> LinkPlan:
    """Plan removing a link; refused unless another link connects every pair of online nodes."""
    present, move = numbers(conf), under_way(conf)
    if move is not None and (number == move.link or present == [number]):
        return LinkPlan(refusal=unfinished(conf))
    if number not in present:
        return LinkPlan(refusal=f"there is no link {number}, but {_list(present)}")
    if present == [number]:
        return LinkPlan(refusal=f"link {number} is the only one: add another one first")
    if number == 0:
        return LinkPlan(refusal=f"link 0 has to stay, {BY_LINK_0}: give the nodes other addresses on it")
    if alone := _cut_off(connected, number):
        return LinkPlan(refusal=f"{alone} are connected over link {number} only: repair another link first")
    changed = _without_link(conf, number)
    if move is not None:
        changed = noting(changed, move)
    ends = [f" --addresses {name}={address}" for name, address in _ends(conf, number).items()]
    back = f"pvecm link add {number}{''.join(ends)}"
    return LinkPlan((Step(f"Remove link {number}", changed),), back=back)


def plan_priority(conf: CorosyncConf, number: int, priority: int) -> LinkPlan:
    move = under_way(conf)
    if move is not None and number == move.link:
        return LinkPlan(refusal=unfinished(conf))
    if number not in numbers(conf):
        return LinkPlan(refusal=f"there is no link {number}, but {_list(numbers(conf))}")
    changed = copy.deepcopy(conf)
    interfaces = _interfaces(changed)
    interfaces[str(number)] = {**conf.interfaces.get(str(number), {}), **_interface(number, priority)}
    back = f"pvecm link set {number} --priority {_priority(conf, number) or 1}"
    return LinkPlan((Step(f"Give link {number} priority {priority}", changed, (number,)),), back=back)


def plan_addresses(
    conf: CorosyncConf, node: str, addresses: Mapping[int, str], connected: Connected
) -> LinkPlan:
    """Plan new addresses for a node, even on its only link; resumes an interrupted change."""
    addresses = {number: plain_ip(address) for number, address in addresses.items()}
    if node not in conf.nodes:
        return LinkPlan(refusal=f"'{node}' is no member: there are {_list(conf.nodes)}")
    move = under_way(conf)
    if move is not None and (move.link not in addresses or node != _mover(conf, move)):
        return LinkPlan(refusal=unfinished(conf))
    settled = conf if move is None else _settled(conf, move)
    present = node_links(settled.nodes[node])
    for number, address in addresses.items():
        if number not in present:
            return LinkPlan(refusal=f"'{node}' has no link {number}, but {_list(present)}")
        if owner := _owner(settled, address, node, number):
            return LinkPlan(refusal=f"address '{address}' is already used by {owner}")
    if move is not None and (joined := settled.nodes.keys() - _ends(settled, move.link).keys()):
        return LinkPlan(
            refusal=f"{_list(sorted(joined))} joined while link {move.link} was removed for the time being:"
            " add it for all nodes, see 'pvecm help link add'"
        )
    first = None if move is None else move.link
    steps: list[Step] = []
    for number, address in sorted(addresses.items(), key=lambda each: (each[0] != first, each)):
        plan = _plan_address(conf, node, number, address, connected)
        if plan.refusal is not None:
            return plan
        if plan.steps:
            conf = plan.steps[-1].conf
            steps += plan.steps
            connected = {pair: _after(links, number, conf) for pair, links in connected.items()}
    if not steps:
        missing = pairs_without({pair: at for pair, at in connected.items() if node in pair}, addresses)
        but = f", but they do not connect {'; '.join(missing)}. {WHY_NOT}" if missing else ""
        return LinkPlan(refusal=f"'{node}' has these addresses already{but}")
    return LinkPlan(tuple(steps), back=_readdress(node, _old_addresses(present, addresses, move)))


def _plan_address(conf: CorosyncConf, node: str, number: int, address: str, connected: Connected) -> LinkPlan:
    """Plan the change on one link, resuming from the note in the config if there is one."""
    ends, move = _ends(conf, number), under_way(conf)
    if move is None:
        if ends[node] == address:
            return LinkPlan()
        spare = None
        if _cut_off(connected, number) or len(numbers(conf)) == 1:
            spare = next((free for free in range(MAX_LINKS) if free not in numbers(conf)), None)
            if spare is None:
                return LinkPlan(refusal=f"all {MAX_LINKS} links are in use: remove one for the time being")
        votes = number == 0 and "expected_votes" not in conf.quorum
        move = Move(node, number, address, ends, options_of(conf, number), spare, votes)
        if spare is None:
            return LinkPlan(tuple(_replace_link(conf, move)))
        conf = noting(_with_link(conf, spare, ends | {node: address}, _interface(spare, None)), move)
        step = Step(f"Add link {spare} with {address} for the time being", conf, (spare,))
        return LinkPlan((step, *_replace_link(conf, move)))
    move = replace(move, node=node, address=address)
    if number not in numbers(conf):
        return LinkPlan(tuple(_replace_link(conf, move)))
    assert move.spare is not None  # else nothing would be under way
    by_link, by_spare = _cut_off(connected, number), _cut_off(connected, move.spare)
    if by_link and by_spare:
        return LinkPlan(
            refusal=f"{by_link} are connected over link {number} only, {by_spare} over link"
            f" {move.spare} only: repair one of them first"
        )
    if not by_link and (by_spare or ends[node] != address):
        return LinkPlan(tuple(_replace_link(conf, move)))
    removed = _remove_spare(conf, move)
    without = {pair: links - {move.spare} for pair, links in connected.items()}
    rest = _plan_address(removed.conf, node, number, address, without)
    return LinkPlan((removed, *rest.steps), rest.refusal)


def _replace_link(conf: CorosyncConf, move: Move) -> list[Step]:
    """Return the steps that remove the link if present, add it again, and remove the spare."""
    steps = []
    ends = _ends(_settled(conf, move), move.link) | {move.node: move.address}
    if move.link in numbers(conf):
        conf = noting(_without_link(conf, move.link), move)
        steps.append(Step(f"Remove link {move.link}", conf))
    conf = noting(_with_link(conf, move.link, ends, move.options or _interface(move.link, None)), move)
    steps.append(Step(f"Add link {move.link} with {move.address}", conf, (move.link,)))
    return steps if move.spare is None else [*steps, _remove_spare(conf, move)]


def _remove_spare(conf: CorosyncConf, move: Move) -> Step:
    assert move.spare is not None
    return Step(f"Remove link {move.spare}", noting(_without_link(conf, move.spare), move))


def _settled(conf: CorosyncConf, move: Move) -> CorosyncConf:
    """Return the config without the spare link, and with the changing link restored if it is missing."""
    if move.link in numbers(conf):
        ends = _ends(conf, move.link)
    else:
        spare = {} if move.spare is None else _ends(conf, move.spare)
        ends = {**spare, **move.before}
    if move.spare is not None:
        conf = _without_link(conf, move.spare)
    return _with_link(conf, move.link, ends, move.options)


def _after(links: frozenset[int], number: int, conf: CorosyncConf) -> frozenset[int]:
    """Return the links that connect two nodes after the address change."""
    return (links | {number}) & frozenset(numbers(conf))


def _mover(conf: CorosyncConf, move: Move) -> str:
    """Return the node being readdressed; if it was removed, another node with which to restore the link."""
    return move.node if move.node in conf.nodes else next(iter(conf.nodes))


def _old_addresses(
    present: Mapping[int, str], wanted: Mapping[int, str], move: Move | None
) -> dict[int, str]:
    """Return the addresses to roll back to; during a rollback, those of the original change."""
    old = {number: present[number] for number in sorted(wanted)}
    if move is not None:
        before = move.before.get(move.node, "")
        old[move.link] = before if before != wanted[move.link] else move.address
    return {number: address for number, address in old.items() if address != wanted[number]}


def _readdress(node: str, addresses: Mapping[int, str]) -> str:
    options = (f" --link{number} {address}" for number, address in addresses.items())
    return f"pvecm node readdress {node}{''.join(options)}"


def _ends(conf: CorosyncConf, number: int) -> dict[str, str]:
    """The nodes' addresses on a link."""
    found = {name: node_links(node).get(number) for name, node in conf.nodes.items()}
    return {name: address for name, address in found.items() if address is not None}


def pairs_without(connected: Connected, links: Iterable[int]) -> list[str]:
    """Describe each pair of nodes that one of the links does not connect."""
    return [
        f"{' and '.join(sorted(pair))} on link {link}"
        for link in links
        for pair in sorted(connected, key=sorted)
        if link not in connected[pair]
    ]


def all_pairs(nodes: Iterable[str]) -> list[Pair]:
    return [frozenset(pair) for pair in combinations(sorted(nodes), 2)]


def _cut_off(connected: Connected, number: int) -> str:
    """Two nodes that nothing but this link connects; empty if there are none."""
    alone = [pair for pair, links in connected.items() if not links - {number}]
    return " and ".join(sorted(min(alone, key=sorted))) if alone else ""


def _wrong_addresses(conf: CorosyncConf, addresses: Mapping[str, str]) -> str:
    if missing := sorted(conf.nodes.keys() - addresses.keys()):
        return f"every node needs an address on the link: {', '.join(missing)} has none"
    if unknown := sorted(addresses.keys() - conf.nodes.keys()):
        return f"{', '.join(unknown)} is no member: there are {_list(conf.nodes)}"
    for name, address in addresses.items():
        if owner := _owner(conf, address, name, None):
            return f"address '{address}' of '{name}' is already used by {owner}"
    if len(set(addresses.values())) < len(addresses):
        return "every node needs an address of its own"
    return ""


def _owner(conf: CorosyncConf, address: str, node: str, number: int | None) -> str:
    """Name any other node and link using the address, including another link of the same node."""
    for name, section in conf.nodes.items():
        for link, used in node_links(section).items():
            if used == address and (name, link) != (node, number):
                return f"'{name}' on link {link}"
    return ""


def _with_link(
    conf: CorosyncConf, number: int, addresses: Mapping[str, str], options: Mapping[str, str]
) -> CorosyncConf:
    changed = copy.deepcopy(conf)
    for name, node in changed.nodes.items():
        if addresses.get(name):
            node[f"ring{number}_addr"] = addresses[name]
    if changed.interfaces or options.keys() - {"linknumber"}:
        _interfaces(changed)[str(number)] = dict(options)
    return changed


def _without_link(conf: CorosyncConf, number: int) -> CorosyncConf:
    changed = copy.deepcopy(conf)
    for node in changed.nodes.values():
        for key in (f"ring{number}_addr", f"link{number}_addr"):
            node.pop(key, None)
    if changed.interfaces:
        _interfaces(changed).pop(str(number), None)
    return changed


def _interfaces(conf: CorosyncConf) -> Section:
    """Return the mutable interface sections. If one link has a section, all need one."""
    interfaces = conf.totem.setdefault("interface", {})
    assert isinstance(interfaces, dict)
    if not interfaces:
        interfaces.update({str(number): dict(_interface(number, None)) for number in numbers(conf)})
    return interfaces


def _interface(number: int, priority: int | None) -> dict[str, str]:
    entry = {"linknumber": str(number)}
    if priority:
        entry["knet_link_priority"] = str(priority)
    return entry


def _priority(conf: CorosyncConf, number: int) -> int | None:
    text = conf.interfaces.get(str(number), {}).get("knet_link_priority")
    return int(text) if isinstance(text, str) and text.isdecimal() else None


def _list(names: Iterable[object]) -> str:
    return ", ".join(map(str, names)) or "none"
