"""``/cluster/sites``: sends guests to another site, and takes them over."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from quorate.api.dispatch.caller import Caller
from quorate.api.operations.cluster.replication import host_of
from quorate.api.operations.nodes.guest.backup_access import require
from quorate.api.operations.sites.peers import NAME, ONLY_HERE
from quorate.cfs.log import record
from quorate.cfs.sites.store import read_links, read_sites
from quorate.config.availability.durations import parse_duration
from quorate.config.sites.ownership import Role
from quorate.schema import (
    VERIFICATION_FAILED,
    All,
    ApiError,
    Array,
    Boolean,
    Check,
    Context,
    Integer,
    Object,
    Operation,
    Plan,
    String,
)
from quorate.tasks import start_worker

if TYPE_CHECKING:
    from quorate.node.host import Host
    from quorate.sites.overview import GuestState

MIN_MAX_LOSS: Final = 15
TAKING: Final = ("VM.Allocate", "VM.PowerMgmt")
SENDING: Final = ("VM.Replicate", "VM.Backup")


def _list(ctx: Context) -> list[dict[str, object]]:
    from quorate.sites.overview import Overview

    host, may_see = host_of(ctx), Caller.of(ctx).guest_filter("VM.Audit")
    overview, guests = Overview(host), host.cfs.guests()
    rows = [_row(host, guest) for guest in overview.guests() if may_see(guest.vmid)]
    for vmid, text in overview.damaged.items():
        if may_see(vmid):
            known = {"vmid": vmid, "type": guests[vmid].kind, "node": guests[vmid].node}
            rows.append({**known, "role": "unknown", "state": "error", "problems": [text]})
    return rows


def _row(host: Host, guest: GuestState) -> dict[str, object]:
    from quorate.sites.standby.point_records import usable_points

    link, peer, problems = guest.link, guest.peer, guest.problems()
    is_owner = link.ownership.role is Role.OWNER
    state = "error" if any(each.is_error for each in problems) else "warning" if problems else "ok"
    row = {
        "vmid": guest.vmid,
        "type": guest.kind,
        "node": guest.node,
        "site": guest.site.name if guest.site else None,
        "role": str(link.ownership.role),
        "state": "none" if is_owner and not (link.is_sending or problems) else state,
        "problems": [each.text for each in problems],
        "conflict": guest.is_conflict,
        "waiting": any(each.code == "waiting" for each in problems),
        "sending": is_owner and link.is_sending,
        "loss": guest.loss if link.is_sending or not is_owner else None,
        "max-loss": link.max_loss if is_owner else peer.get("max_loss"),
        "peer-vmid": peer.get("vmid") or None,
        "points": [point.time for point in usable_points(host.cfs, link.id)],
        "peer-points": peer.get("points") if is_owner else None,
        "rehearsed": (peer.get("rehearsed") or None) if is_owner else link.rehearsal.get("time"),
        "dropped": peer.get("dropped", []) if is_owner else link.dropped,
    }
    return {key: value for key, value in row.items() if value is not None}


def _protect(
    ctx: Context, vmids: Sequence[str], site: str, max_loss: str | None = None, site_wait: int | None = None
) -> str:
    from quorate.sites import protection

    host, guests = host_of(ctx), permitted(ctx, vmids, SENDING)
    seconds = None if max_loss is None else duration("max-loss", max_loss, MIN_MAX_LOSS, 86_400)
    request = protection.Request(vmids=guests, site=site, max_loss=seconds, wait=site_wait)
    plan = unless_blocked(ctx, protection.plan(host, request))

    def work(_upid: object) -> None:
        for effect in plan.effects:
            host.out.line(f"note: {effect.text}")
        protection.protect(host, request)

    return str(start_worker("siteprotect", task_id(guests), ctx.user, work, ctx.settings))


def _unprotect(ctx: Context, vmids: Sequence[str]) -> list[str]:
    from quorate.sites import protection

    host, guests = host_of(ctx), permitted(ctx, vmids, SENDING)
    ctx.review(lambda: protection.plan_unprotect(host, guests))
    if lines := protection.unprotect(host, guests):
        record(ctx.settings, f"stopped sending {', '.join(vmids)} to their site", user=ctx.user)
    return lines


def _take_over(
    ctx: Context,
    vmids: Sequence[str] = (),
    site: str | None = None,
    force: bool = False,
    online: bool = False,
    point: str | None = None,
    **values: bool,
) -> str:
    from quorate.sites import takeover, takeover_plan

    host = host_of(ctx)
    if bool(vmids) == values.get("all", False) or (vmids and site):
        raise ApiError(400, VERIFICATION_FAILED, {"vmids": "name either guests, or 'all' and perhaps a site"})
    guests = permitted(ctx, vmids or _standbys(host, site), TAKING)
    request = takeover_plan.Request(
        vmids=guests, force=force, online=online, point=moment(point), is_named=bool(vmids)
    )
    unless_blocked(ctx, takeover_plan.plan(host, request))
    record(ctx.settings, f"takes over {', '.join(map(str, guests))}{' by force' * force}", user=ctx.user)
    return str(
        start_worker(
            "sitetakeover",
            task_id(guests),
            ctx.user,
            lambda _: takeover.take_over(host, request),
            ctx.settings,
        )
    )


def _resign(ctx: Context, vmid: str) -> None:
    from quorate.sites import takeover

    takeover.resign(host_of(ctx), int(vmid), lambda effect: ctx.review(lambda: Plan(effects=(effect,))))
    record(ctx.settings, f"gave guest {vmid} up to its other site", user=ctx.user)


def _standbys(host: Host, name: str | None) -> list[str]:
    from quorate.sites.pairing import require_site

    links = {
        vmid: link
        for vmid, link in read_links(host.cfs)[0].items()
        if link.has_copy and not (link.ownership.may_run or link.is_migration)
    }
    if name is not None:
        links = {vmid: link for vmid, link in links.items() if link.site == require_site(host, name).id}
    elif len({link.site for link in links.values()}) > 1:
        names = ", ".join(name for name, site in read_sites(host.cfs).items() if not site.migration)
        raise ApiError(
            400, VERIFICATION_FAILED, {"site": f"several sites have standbys here: name one of {names}"}
        )
    if not links:
        raise ApiError(500, "this site has no complete standby")
    return [*map(str, links)]


def unless_blocked(ctx: Context, plan: Plan) -> Plan:
    """Review a plan, and refuse it if it has blockers."""
    ctx.review(lambda: plan)
    if plan.blockers:
        raise ApiError(
            500, "\n".join(["nothing was changed, because:", *(f"- {each}" for each in plan.blockers)])
        )
    return plan


def permitted(ctx: Context, vmids: Sequence[str], privileges: Sequence[str]) -> list[int]:
    if not vmids:
        raise ApiError(400, VERIFICATION_FAILED, {"vmids": "name at least one guest"})
    for vmid in vmids:
        for privilege in privileges:
            require(ctx, f"/vms/{vmid}", privilege)
    return sorted({*map(int, vmids)})


def duration(name: str, text: str, minimum: int, maximum: int) -> int:
    try:
        if not minimum <= (seconds := parse_duration(text)) <= maximum:
            raise ValueError(f"must be from {minimum} s to {maximum} s")
    except ValueError as err:
        raise ApiError(400, VERIFICATION_FAILED, {name: str(err)}) from err
    return seconds


def moment(text: str | None) -> int | None:
    """A time without seconds means the end of its minute."""
    try:
        if text is None or text.isdecimal():
            return None if text is None else int(text)
        return int(datetime.fromisoformat(text).timestamp()) + 59 * (text.count(":") == 1)
    except (ValueError, OverflowError) as err:
        raise ApiError(
            400, VERIFICATION_FAILED, {"point": "expected a time such as '2030-12-31 18:00'"}
        ) from err


def task_id(vmids: Sequence[int]) -> str:
    return str(vmids[0]) if len(vmids) == 1 else ""


def _number(description: str, unit: Any = None) -> Integer:
    return Integer(description=description, unit=unit, optional=True)


VMIDS: Final = String(description="The guests.", format="pve-vmid-list", max_length=16384)
POINT: Final = String(
    description="Use the newest recovery point up to this time: '2030-12-31 18:00', or Unix time.",
    max_length=40,
    optional=True,
)
_TASK: Final = String(description="The task's ID.")
_SENDS: Final = Check("/", ("Sys.Modify",))
_NEEDS: Final = f"Also needs VM.Replicate and VM.Backup on the guests. {ONLY_HERE}"

LIST: Final = Operation(
    method="GET",
    path="/cluster/sites/guests",
    name="list_site_guests",
    description=f"List the guests that have a counterpart at another site. {ONLY_HERE}",
    handler=_list,
    returns=Array(
        items=Object(
            properties={
                "vmid": Integer(description="ID of the guest."),
                "type": String(description="Guest type.", enum=("qemu", "lxc")),
                "node": String(description="Its node."),
                "site": String(description="The other site; missing if it was removed.", optional=True),
                "role": String(description="This site's role.", enum=(*map(str, Role), "unknown")),
                "state": String(
                    description="'none': it is not sent.", enum=("ok", "warning", "error", "none")
                ),
                "problems": Array(description="The gravest first.", items=String()),
                "conflict": Boolean(description="Both sites own it.", optional=True),
                "waiting": Boolean(description="Its start waits for the other site.", optional=True),
                "sending": Boolean(description="This site sends it.", optional=True),
                "loss": _number("The span of the writes that the standby may lack.", "seconds"),
                "max-loss": _number("Above this span the standby is reported as late.", "seconds"),
                "peer-vmid": _number("Its ID at the other site."),
                "points": Array(
                    description="The recovery points at this site.",
                    items=Integer(unit="epoch"),
                    optional=True,
                ),
                "peer-points": _number("The number of recovery points at the other site."),
                "rehearsed": _number("The last rehearsal.", "epoch"),
                "dropped": Array(
                    description="What the standby's config lacks.", items=String(), optional=True
                ),
            }
        )
    ),
    permission=All(note="Only guests with VM.Audit on /vms/ID are shown."),
)
PROTECT: Final = Operation(
    method="POST",
    path="/cluster/sites/protect",
    name="protect_by_site",
    description=f"Copy guests to another site, and keep sending their writes. {_NEEDS}",
    handler=_protect,
    planned=True,
    parameters={
        "vmids": VMIDS,
        "site": NAME,
        "max-loss": String(
            description="Report the standby when it is further behind, such as 30s or 5m. Writes are sent"
            " fifteen times as often. Default: 1m.",
            max_length=16,
            optional=True,
        ),
        "site-wait": Integer(
            description="After a power cut of this site, start the guest after so many seconds even if the"
            " other site has not responded, at the risk of running it twice. -1: never.",
            minimum=-1,
            maximum=30,
            default=-1,
            optional=True,
        ),
    },
    returns=_TASK,
    permission=_SENDS,
    protected=True,
)
UNPROTECT: Final = Operation(
    method="POST",
    path="/cluster/sites/unprotect",
    name="unprotect_by_site",
    description=f"Stop sending guests to their site, which keeps its standbys. {_NEEDS}",
    handler=_unprotect,
    planned=True,
    parameters={"vmids": VMIDS},
    returns=Array(description="What was done.", items=String()),
    permission=_SENDS,
    protected=True,
)
TAKE_OVER: Final = Operation(
    method="POST",
    path="/cluster/sites/takeover",
    name="take_over",
    description=f"Move guests from the other site to this one, in their start order. {ONLY_HERE}",
    handler=_take_over,
    planned=True,
    parameters={
        "vmids": String(description="The standbys.", format="pve-vmid-list", max_length=16384, optional=True),
        "all": Boolean(description="All complete standbys.", default=False, optional=True),
        "site": String(
            description="With 'all': only those of this site.", pattern=NAME.pattern, optional=True
        ),
        "force": Boolean(
            description="Do not wait for the other site, and lose the writes that it has not sent.",
            default=False,
            optional=True,
        ),
        "online": Boolean(
            description="Move running VMs with their memory. With 'all', containers are restarted.",
            default=False,
            optional=True,
        ),
        "point": POINT,
    },
    returns=_TASK,
    permission=All(note="Needs VM.Allocate and VM.PowerMgmt on each guest."),
    protected=True,
)
RESIGN: Final = Operation(
    method="POST",
    path="/cluster/sites/resign",
    name="resign",
    description=f"End a conflict: stop a guest that both sites own here, and make it a standby. {ONLY_HERE}",
    handler=_resign,
    planned=True,
    parameters={"vmid": String(description="The guest.", format="pve-vmid")},
    permission=Check("/vms/{vmid}", TAKING, every=True),
    protected=True,
)

OPERATIONS: Final = [LIST, PROTECT, UNPROTECT, TAKE_OVER, RESIGN]
