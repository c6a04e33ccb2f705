"""``pvesr site ...``: pairing, status, rehearsal and takeover."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, Final

from quorate.api.operations.sites import guests, peers, standbys
from quorate.base.process.commands import LOCALLY
from quorate.base.settings import Settings
from quorate.base.units import age_text
from quorate.cli.framework.commandtree import Command, CommandFailed
from quorate.cli.framework.operation_commands import Entry, call, operation_command
from quorate.cli.framework.output import FORMAT, report
from quorate.node.host import Host
from quorate.schema import Array, Operation, String

GROUP: Final = 2
_GUESTS: Final = Array(items=String(format="pve-vmid"), description="The guests' IDs.")

Params = dict[str, Any]


def site_commands(settings: Settings) -> list[Command]:
    def plain(name: str, operation: Operation, *positionals: str, silent: bool = False) -> Command:
        return operation_command(
            settings, f"site {name}", Entry("", positionals, silent=silent), operation, group=GROUP
        )

    def on_its_node(command: Command) -> Command:
        return replace(command, run=partial(_on_its_node, settings, command.name, command.run))

    def with_guests(command: Command, *, optional: bool = False) -> Command:
        def run(params: Params) -> int:
            return command.run({key: value for key, value in params.items() if value != []})

        return replace(
            command, run=run, parameters={**command.parameters, "vmids": replace(_GUESTS, optional=optional)}
        )

    join = plain("join", peers.JOIN, "name", "token", silent=True)
    return [
        replace(plain("invite", peers.INVITE, "name", silent=True), run=partial(_invite, settings)),
        replace(join, run=partial(_join, settings), in_caller=True),
        plain("set", peers.UPDATE, "name"),
        plain("remove", peers.REMOVE, "name"),
        plain("resign", guests.RESIGN, "vmid"),
        with_guests(plain("takeover", guests.TAKE_OVER, "vmids"), optional=True),
        on_its_node(with_guests(plain("rehearse", standbys.REHEARSE, "vmids"))),
        on_its_node(plain("drop-points", standbys.DROP_POINTS, "vmid")),
        Command(
            name="site status",
            group=GROUP,
            run=partial(_status, settings),
            positionals=("vmid",),
            description="Show the other sites and their guests, or one guest with its recovery points.",
            parameters={"vmid": String(description="A guest.", format="pve-vmid", optional=True), **FORMAT},
            statuses={0: "nothing is wrong", 1: "a site does not respond, or a guest has an error"},
        ),
    ]


def _invite(settings: Settings, params: Params) -> int:
    token = call(settings, peers.INVITE, _as_text(params))
    print(
        "Within an hour, run this on a node of the other cluster. NAME is its name for this site:",
        file=sys.stderr,
    )
    print("    pvesr site join NAME TOKEN\nThe token is:", file=sys.stderr, flush=True)
    print(token)
    return 0


def _join(settings: Settings, params: Params) -> int:
    token = sys.stdin.read() if params["token"] == "-" else params["token"]
    if not call(settings, peers.JOIN, {**_as_text(params), "token": token}):
        raise CommandFailed("the sites are paired, but the link is not up: see 'pvesr site status'")
    print(f"Paired. To send a guest, run 'ha-manager protect ID --site {params['name']}'.")
    return 0


def _as_text(params: Params) -> Params:
    keep = ",".join(f"{key}={int(count)}" for key, count in params.get("keep", {}).items())
    return {**params, "keep": keep} if "keep" in params else params


def _on_its_node(settings: Settings, name: str, run: Callable[[Params], int], params: Params) -> int:
    from quorate.cli.framework.other_node import reach, run_there

    host, vmids = Host(settings=settings), params.get("vmids") or [params["vmid"]]
    if (guest := host.cfs.guests_fresh().get(int(vmids[0]))) is None or guest.node == host.node:
        return run(params)
    options = {key: int(each) if isinstance(each, bool) else each for key, each in params.items()}
    words = [f"--{key}={value}" for key, value in options.items() if key not in ("vmid", "vmids")]
    return run_there(reach(host, guest.node), [*LOCALLY, "pvesr", *name.split(), *map(str, vmids), *words])


def _status(settings: Settings, params: Params) -> int:
    found: Any = {"sites": call(settings, peers.LIST, {}), "guests": call(settings, guests.LIST, {})}
    if "vmid" in params:
        found["guests"] = [row for row in found["guests"] if row["vmid"] == int(params["vmid"])]
        if not found["guests"]:
            raise CommandFailed(f"guest {params['vmid']} does not exist, or has no counterpart at a site")
        found["sites"] = [site for site in found["sites"] if site["name"] == found["guests"][0].get("site")]
    report(params, found, partial(_print, in_detail="vmid" in params))
    return int(any(row["state"] in ("silent", "error") for rows in found.values() for row in rows))


def _print(found: Params, *, in_detail: bool) -> None:
    from quorate.sites.overview import time_text

    if not (found["sites"] or found["guests"]):
        print("There is no other site. Pair one with 'pvesr site invite NAME'.")
    for site in found["sites"]:
        print(f"site {site['name']}: {site['state']}" + (f" ({site['error']})" if "error" in site else ""))
        for key in ("address", "target-storage", "target-bridge", "keep", "bwlimit", "privileged"):
            if site.get(key):
                print(f"  {key}: {site[key]}")
    row = "{:<10} {:<12} {:<12} {:<9} {:>8} {:>7} {}".format
    if found["guests"]:
        print(row("Guest", "Node", "Site", "Role", "Behind", "Points", "State"))
    for guest in found["guests"]:
        behind, points = age_text(guest["loss"]) if "loss" in guest else "-", len(guest.get("points", ()))
        points = guest.get("peer-points", "-") if guest.get("sending") else points
        state = "not sent" if guest["state"] == "none" else guest["state"].upper()
        print(row(guest["vmid"], guest["node"], guest.get("site", "-"), guest["role"], behind, points, state))
        for text in guest["problems"]:
            print(f"{'':<10} {text}")
        if in_detail:
            print(f"ID at the other site: {guest.get('peer-vmid', 'unknown')}")
            print(f"last rehearsal: {time_text(guest['rehearsed']) if 'rehearsed' in guest else 'never'}")
            print(f"the standby lacks: {', '.join(guest.get('dropped', ())) or 'nothing'}")
            for moment in guest.get("points", ()):
                print(f"recovery point at this site: {time_text(moment)}")
