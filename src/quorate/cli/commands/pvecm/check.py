"""``pvecm check``: check whether this node can create a cluster or join one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, cast

from quorate.api.operations.cluster import preflight
from quorate.base.findings import Report
from quorate.base.settings import Settings

if TYPE_CHECKING:
    from quorate.node.host import Host

ERROR: Final = 2
WARNING: Final = 1
STATUSES: Final = {
    0: "all checks passed",
    WARNING: "there are warnings",
    ERROR: "a check failed",
}
ONLY_JOINING: Final = {"AUTHKEY_EXISTS", "HAS_GUESTS"}


def check(settings: Settings, params: Mapping[str, Any]) -> int:
    """Run the checks; return 2 if a join would fail, 1 if there are warnings. Raises ClusterError."""
    from quorate.cluster.joining.joincheck import check_joinable
    from quorate.cluster.joining.preflight_probes import look_at_own_ports
    from quorate.cluster.links.own_links import resolve_own_links
    from quorate.cluster.requests import links_of
    from quorate.node.host import Host

    host = Host(settings=settings)
    if settings.cluster_conf.exists():
        print("This node is in a cluster: 'pvecm doctor' and 'pvecm links' check it")
        return 0
    if "token" in params:
        return _check_by_token(host, params)
    links = resolve_own_links(host, links_of(params))
    joining = check_joinable(host, links)
    if "hostname" in params:
        found = [(report.severity.value, report.text) for report in joining]
        result = _look_at_member(host, params, links)
        for link in result["links"]:
            print(_line_of(link))
        found += [(report["severity"], report["text"]) for report in result["reports"]]
    else:
        found = [_before_creating(report) for report in joining]
        found += [(report.severity.value, report.text) for report in look_at_own_ports(host, links)]
    return _show(found)


def _check_by_token(host: Host, params: Mapping[str, Any]) -> int:
    """Run only the checks that need no login, because a login would consume the token."""
    from quorate.cli.commands.pvecm import tokens as pvecm_tokens
    from quorate.cli.framework.commandtree import CommandFailed
    from quorate.cluster.joining.join_by_token import request_by_token
    from quorate.cluster.joining.joincheck import check_joinable
    from quorate.cluster.joining.preflight_probes import look_at_own_ports, look_without_login
    from quorate.cluster.links.own_links import resolve_own_links

    if "fingerprint" in params:
        raise CommandFailed("'--fingerprint' does not go with '--token': the token says whom to trust")
    token = pvecm_tokens.read(params["token"])
    request, peer = request_by_token(host, token, params, params.get("hostname"))
    links = resolve_own_links(host, request.links)
    reports = [*check_joinable(host, links), *look_at_own_ports(host, links)]
    result = cast(dict[str, Any], preflight.result_of(look_without_login(host, peer, links, token.links)))
    print(f"Checking the way to cluster '{token.cluster}' through {peer.host}")
    for link in result["links"]:
        print(_line_of(link, untried="that needs a login"))
    print("The token was not used. 'pvecm add' also checks UDP ports, clocks and versions before it joins")
    found = [(report.severity.value, report.text) for report in reports]
    return _show(found + [(report["severity"], report["text"]) for report in result["reports"]])


def _before_creating(report: Report) -> tuple[str, str]:
    """Return severity and text. A check that blocks only joining, not creating, becomes a warning."""
    if report.code in ONLY_JOINING:
        return "warning", f"this node can create a cluster, but not join one: {report.text}"
    return report.severity.value, report.text


def _look_at_member(host: Host, params: Mapping[str, Any], links: Any) -> dict[str, Any]:
    from quorate.cli.framework.prompt import member_of

    peer, password = member_of(params["hostname"], params.get("fingerprint"))
    peer.login("root@pam", password)
    return cast(dict[str, Any], preflight.look(host, peer, links))


def _line_of(link: Mapping[str, Any], untried: str = "the member runs a version that can't") -> str:
    times = [
        f"{name} {link[name] / 1000:.1f} ms" for name in ("latency", "jitter") if link.get(name) is not None
    ]
    way = f"{link['address']} to {link['member-address']}, UDP {link['port']}"
    tried = [] if "open" in link else [f"port not tried: {untried}"]
    return f"link{link['link']}: {', '.join([way, *times, *tried])}"


def _show(found: Sequence[tuple[str, str]]) -> int:
    for severity, text in found:
        print(f"{severity.upper()}: {text}")
    if not found:
        print("OK: all checks passed")
    severities = {severity for severity, _ in found}
    return ERROR if "error" in severities else WARNING if severities else 0
