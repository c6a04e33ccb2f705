"""What the run with generated values calls, as whom, and what it expects (test_api_schemathesis)."""

from __future__ import annotations

import re
from typing import Final

from quorate.api.operations.nodes.qemu import agent
from tests.real.filesystem.pmxcfs_world import NODE

WRITES: Final = re.compile(
    r"\w+ (/access/(users|groups|roles|acl|domains)\b.*|/pools.*|/cluster/options"
    r"|/nodes/{node}/(certificates/custom|config|dns|hosts|time|network/{iface}))"
    r"|(POST|DELETE) /nodes/{node}/network"
)
"""What an administrator may change here: nothing but files of the temporary cluster and node."""
PROBES: Final = tuple(
    f"GET /nodes/{{node}}/{path}"
    for path in (
        *("disks/list", "disks/smart", "disks/lvm", "disks/lvmthin", "disks/zfs", "disks/zfs/{name}"),
        *("scan/cifs", "scan/iscsi", "scan/lvm", "scan/lvmthin", "scan/nfs", "scan/pbs", "scan/zfs"),
        *("apt/changelog", "apt/update", "apt/versions"),
        "hardware/pci/{pci-id-or-mapping}/mdev",
        "query-url-metadata",
        "query-oci-repo-tags",
    )
)
"""These would query this machine, or servers with generated names: never called with privileges."""
OUTSIDE: Final = ("GET /cluster/acme/meta", "GET /cluster/acme/tos")
"""These ask a public server by default, even without privileges: never called."""
RELAYS: Final = frozenset(
    {
        "GET /nodes/{node}/vncwebsocket",
        *(f"GET /nodes/{{node}}/{kind}/{{vmid}}/vncwebsocket" for kind in ("qemu", "lxc")),
        *PROBES,
    }
)
"""What only who has a right may read."""
SLOW: Final = re.compile(
    r"/access/(ticket|vncticket|password|tfa|openid).*|.*/(unlock-tfa|login-test)|/cluster/config/tokens/.*"
)
"""Refusals take three seconds each, or lock somebody out. Called below, and by tests of their own."""

PLACES: Final = {
    "id": "100-0",
    "sid": "vm:100",
    "rule": "none",
    "pci-id-or-mapping": "none",
    "group": "none",
    "agent": "fence_none",
    "device": "none",
    "node": NODE,
    "userid": "carol@pve",
    "tokenid": "tk",
    "groupid": "ops",
    "roleid": "Reader",
    "realm": "corp",
    "poolid": "web",
    "iface": "eth0",
    "osdid": "0",
    "pos": "0",
    "cidr": "10.0.0.1",
    "flag": "noout",
    "name": "none",
    "service": "corosync",
    "storage": "local",
    "snapname": "none",
    "zone": "zone1",
    "vnet": "vnet1",
    "subnet": "zone1-10.9.0.0-24",
    "ipam": "pve",
}
"""What stands for a placeholder where the object has to be there; tasks are added when they are made."""

VMIDS: Final = {"qemu": "100", "lxc": "101"}

_FINDING: Final = {"code": "NODE_SILENT", "subject": f"node/{NODE}"}
_MUTE: Final = {**_FINDING, "reason": "no daemon runs here", "until": "1d"}
_METRIC_SERVER: Final = {"type": "graphite", "server": "127.0.0.1", "disable": "1"}

SELDOM_VALID: Final = {
    "POST /cluster/metrics/server/{id}": _METRIC_SERVER,
    "POST /cluster/health/mutes": _MUTE,
    "POST /cluster/sdn/zones": {"zone": "zone1", "type": "simple"},
    "POST /cluster/sdn/vnets": {"zone": "zone1", "vnet": "vnet1"},
    **{
        f"{method} /cluster/sdn/vnets/{{vnet}}/ips": {"zone": "zone1", "ip": "10.9.0.9"}
        for method in ("POST", "PUT")
    },
    "POST /cluster/jobs/realm-sync/{id}": {"schedule": "daily", "realm": "corp"},
    "POST /cluster/acme/account": {"contact": "a@example.org", "directory": "http://127.0.0.1:1/"},
    "POST /cluster/acme/plugins": {"id": "new", "type": "standalone"},
    "POST /cluster/ha/protect": {"vmids": "100"},
    "POST /cluster/ha/unprotect": {"vmids": "100"},
    "POST /cluster/sites/protect": {"vmids": "100", "site": "berlin"},
    "POST /cluster/sites/unprotect": {"vmids": "100"},
    "POST /cluster/sites/takeover": {"vmids": "100"},
    "POST /cluster/sites/resign": {"vmid": "100"},
    "POST /cluster/sites/invite": {"name": "berlin"},
    "POST /cluster/sites/join": {"name": "berlin", "token": "none"},
    "POST /cluster/sites/incoming": {
        "vmid": "100",
        "link": "a" * 32,
        "key-digest": "a" * 64,
        **dict.fromkeys(("guest", "target-storage", "target-bridge", "shared"), "none"),
    },
    **{
        f"POST /nodes/{{node}}/{kind}/{{vmid}}/remote_migrate": {
            "target-endpoint": "host=127.0.0.1,apitoken=none",
            **dict.fromkeys(("target-storage", "target-bridge"), "1"),
        }
        for kind in ("qemu", "lxc")
    },
    "POST /nodes/{node}/sites/rehearse": {"vmids": "100"},
    "POST /nodes/{node}/sites/drop-points": {"vmid": "100"},
    "POST /nodes/{node}/qemu/{vmid}/move_disk": {"disk": "scsi0", "storage": "local"},
    "POST /nodes/{node}/qemu/{vmid}/clone": {"newid": "987"},
    "POST /nodes/{node}/lxc/{vmid}/clone": {"newid": "987"},
    "POST /nodes/{node}/aplinfo": {"storage": "local", "template": "none.tar.zst"},
    "POST /nodes/{node}/vzdump": {"vmid": "100", "storage": "local"},
    "POST /nodes/{node}/vzdump/restore-test": {
        "volume": "local:backup/vzdump-qemu-100-2020_01_01-00_00_00.vma"
    },
    "POST /nodes/{node}/lost-writes": {"volume": "local:100/vm-100-lost-7-disk-0.raw"},
}
"""Valid bodies for operations whose generated ones rarely get as far as the permission check."""
HIDING: Final = ("POST /cluster/history/revert",)
"""These answer 404, not 403, for an object that the user may not see."""

_HOUR: Final = {"timeframe": "hour"}
_GRAPH: Final = {**_HOUR, "ds": "cpu"}
QUERIES: Final = {
    "GET /cluster/jobs/schedule-analyze": {"schedule": "daily"},
    "GET /nodes/{node}/qemu/{vmid}/feature": {"feature": "copy"},
    "GET /nodes/{node}/lxc/{vmid}/feature": {"feature": "copy"},
    "GET /cluster/sdn/dry-run": {"node": NODE},
    "GET /nodes/{node}/start-check": {"vmid": "100"},
    "POST /nodes/{node}/unlock-guest": {"vmid": "100"},
    "POST /nodes/{node}/promote": {"vmid": "100"},
    "GET /nodes/{node}/rrddata": _HOUR,
    "GET /nodes/{node}/rrd": _GRAPH,
    "GET /nodes/{node}/qemu/{vmid}/rrddata": _HOUR,
    "GET /nodes/{node}/qemu/{vmid}/rrd": _GRAPH,
    "GET /nodes/{node}/lxc/{vmid}/rrddata": _HOUR,
    "GET /nodes/{node}/lxc/{vmid}/rrd": _GRAPH,
    "GET /nodes/{node}/storage/{storage}/rrddata": _HOUR,
    "GET /nodes/{node}/storage/{storage}/rrd": {**_HOUR, "ds": "used"},
}
"""What a call needs beside its path."""

_DAVE: Final = {"userid": "dave@pve"}
_TOKEN: Final = {**_DAVE, "tokenid": "t1"}
_JOIN_TOKEN: Final = {"token": "0123abcd"}
_SYNC: Final = {"id": "nightly"}
_LDAP: Final = {"server1": "127.0.0.1", "base_dn": "dc=lab", "user_attr": "uid"}

_CONTENT: Final = "/nodes/{node}/storage/{storage}/content"
_MADE: Final = {"storage": "made"}
_DISK: Final = {**_MADE, "volume": "100/vm-100-disk-0.raw"}

_NOTIFICATIONS: Final = {
    "endpoints/sendmail": {"mailto": "root"},
    "endpoints/smtp": {"server": "127.0.0.1", "from-address": "root", "mailto": "root"},
    "endpoints/gotify": {"server": "http://127.0.0.1", "token": "x"},
    "endpoints/ntfy": {"server": "http://127.0.0.1", "topic": "x"},
    "endpoints/webhook": {"url": "http://127.0.0.1", "method": "post"},
    "matchers": {"target": "mail-to-root"},
}

Call = tuple[str, dict[str, str], dict[str, str]]


def _firewall_calls(base: str) -> list[Call]:
    """Edit one level's file. The firewall stays disabled, and no daemon runs here."""
    named, entry = {"name": "made"}, {"cidr": "10.0.0.0/8"}
    lists = [("rules", "rules/{pos}", {}, {"type": "in", "action": "DROP"}, {"enable": "1"})]
    before: list[Call] = [(f"PUT {base}/options", {}, {"enable": "0"})]
    after: list[Call] = []
    if base != "/nodes/{node}/firewall":
        lists += [("aliases", "aliases/{name}", named, named | entry, entry)]
        lists += [("ipset/{name}", "ipset/{name}/{cidr}", named, entry, {"nomatch": "1"})]
        before += [(f"POST {base}/ipset", {}, named), (f"GET {base}/ipset/{{name}}", named, {})]
        after += [(f"DELETE {base}/ipset/{{name}}", named, {})]
    if base == "/cluster/firewall":
        group = {"group": "made"}
        lists += [("groups/{group}", "groups/{group}/{pos}", group, *lists[0][3:])]
        before += [(f"POST {base}/groups", {}, group), (f"GET {base}/groups/{{group}}", group, {})]
        after += [(f"DELETE {base}/groups/{{group}}", group, {})]
    for path, item, places, new, change in lists:
        before.append((f"POST {base}/{path}", places, new))
        for method, parameters in (("PUT", change), ("GET", {}), ("DELETE", {})):
            before.append((f"{method} {base}/{item}", places | entry, parameters))
    return before + after


def _sdn_calls() -> list[Call]:
    """Edit the pending configuration, and discard it."""
    zone, vnet, entry = "/cluster/sdn/zones", "/cluster/sdn/vnets/{vnet}", {"zone": "zone1", "ip": "10.9.0.9"}
    rule, subnet = f"{vnet}/firewall/rules", f"{vnet}/subnets"
    calls = [
        ("POST /cluster/sdn/lock", {}),
        ("DELETE /cluster/sdn/lock", {"force": "1"}),
        (f"POST {zone}", {"zone": "zone1", "type": "simple", "ipam": "pve"}),
        ("POST /cluster/sdn/vnets", {"vnet": "vnet1", "zone": "zone1"}),
        (f"POST {subnet}", {"subnet": "10.9.0.0/24", "type": "subnet"}),
        (f"POST {rule}", {"type": "forward", "action": "DROP"}),
        *((f"{method} {vnet}/ips", entry) for method in ("POST", "PUT", "DELETE")),
        *((f"GET {path}", {}) for path in (rule, subnet, f"{vnet}/firewall/options")),
        (f"PUT {vnet}/firewall/options", {"enable": "0"}),
        *(
            (f"{method} {path}", {})
            for path in (f"{rule}/{{pos}}", f"{subnet}/{{subnet}}", vnet, f"{zone}/{{zone}}")
            for method in ("GET", "PUT", "DELETE")
        ),
        ("POST /cluster/sdn/rollback", {}),
        ("PUT /cluster/sdn", {}),
    ]
    local = [(f"GET /nodes/{{node}}/sdn/zones/{{zone}}/{name}") for name in ("content", "bridges")]
    return [
        *((name, {}, values) for name, values in calls),
        *((name, {"zone": "localnetwork"}, {}) for name in local),
    ]


def right_calls(password: str, console_ticket: str, running: str) -> list[Call]:
    """Changes, in this order: operation, values in the path, parameters. They have to succeed, but for those
    of WITHOUT_SUCCESS."""
    confirmed = {"password": password}
    levels = ("/cluster", "/nodes/{node}", "/nodes/{node}/qemu/{vmid}", "/nodes/{node}/lxc/{vmid}")
    return [
        *(call for level in levels for call in _firewall_calls(f"{level}/firewall")),
        *_sdn_calls(),
        ("POST /cluster/health/mutes", {}, _MUTE),
        ("GET /cluster/health", {}, {}),
        ("DELETE /cluster/health/mutes", {}, _FINDING),
        ("POST /cluster/health/refresh", {}, {}),
        ("GET /cluster/protection/{vmid}", {"vmid": "100"}, {}),
        ("POST /access/ticket", {}, {"username": "admin@pve", **confirmed}),
        (
            "POST /access/vncticket",
            {},
            {"authid": "admin@pve", "vncticket": console_ticket, "path": f"/nodes/{NODE}"}
            | {"privs": "Sys.Audit"},
        ),
        ("POST /access/openid/auth-url", {}, {"realm": "corp", "redirect-url": "https://node1"}),
        ("POST /access/openid/login", {}, {"state": "s", "code": "c", "redirect-url": "https://node1"}),
        ("POST /access/domains/{realm}/login-test", {"realm": "corp"}, {"redirect-url": "https://node1"}),
        (
            "PUT /access/domains/{realm}/login-test",
            {"realm": "corp"},
            {"state": "s", "code": "c", "redirect-url": "https://node1"},
        ),
        *(
            call
            for kind, entry in (
                ("pci", "path=01:00,id=8086:1521"),
                ("usb", "id=0781:5581"),
                ("dir", "path=/"),
            )
            for call in (
                (f"POST /cluster/mapping/{kind}", {}, {"id": "made", "map": f"node={NODE},{entry}"}),
                (f"PUT /cluster/mapping/{kind}/{{id}}", {"id": "made"}, {"description": "for a moment"}),
                (f"GET /cluster/mapping/{kind}/{{id}}", {"id": "made"}, {}),
                (f"DELETE /cluster/mapping/{kind}/{{id}}", {"id": "made"}, {}),
            )
        ),
        ("POST /access/groups", {}, {"groupid": "made"}),
        ("PUT /access/groups/{groupid}", {"groupid": "made"}, {"comment": "for a moment"}),
        ("POST /access/users", {}, {**_DAVE, "password": "a long secret", "groups": "made"}),
        ("PUT /access/users/{userid}", _DAVE, {"comment": "Dave", "enable": "1"}),
        (
            "PUT /access/password",
            {},
            {**_DAVE, "password": "another secret", "confirmation-password": password},
        ),
        ("POST /access/users/{userid}/token/{tokenid}", _TOKEN, {"comment": "for builds"}),
        ("PUT /access/users/{userid}/token/{tokenid}", _TOKEN, {"privsep": "0"}),
        ("DELETE /access/users/{userid}/token/{tokenid}", _TOKEN, {}),
        ("POST /access/tfa/{userid}", _DAVE, {"type": "recovery", **confirmed}),
        ("GET /access/tfa/{userid}/{id}", {**_DAVE, "id": "recovery"}, {}),
        ("PUT /access/tfa/{userid}/{id}", {**_DAVE, "id": "recovery"}, {"enable": "0", **confirmed}),
        ("DELETE /access/tfa/{userid}/{id}", {**_DAVE, "id": "recovery"}, confirmed),
        ("PUT /access/users/{userid}/unlock-tfa", _DAVE, {}),
        ("POST /access/roles", {}, {"roleid": "Made", "privs": "VM.Audit"}),
        ("PUT /access/roles/{roleid}", {"roleid": "Made"}, {"privs": "Sys.Audit"}),
        ("PUT /access/acl", {}, {"path": "/nodes", "roles": "Made", "users": "dave@pve"}),
        ("DELETE /access/roles/{roleid}", {"roleid": "Made"}, {}),
        ("DELETE /access/users/{userid}", _DAVE, {}),
        ("DELETE /access/groups/{groupid}", {"groupid": "made"}, {}),
        ("POST /access/domains", {}, {"realm": "made", "type": "ldap", **_LDAP}),
        ("PUT /access/domains/{realm}", {"realm": "made"}, {"comment": "a directory"}),
        (
            "POST /cluster/jobs/realm-sync/{id}",
            _SYNC,
            {"realm": "made", "schedule": "daily", "scope": "both"},
        ),
        ("PUT /cluster/jobs/realm-sync/{id}", _SYNC, {"enabled": "0"}),
        ("GET /cluster/jobs/realm-sync/{id}", _SYNC, {}),
        ("DELETE /cluster/jobs/realm-sync/{id}", _SYNC, {}),
        ("POST /access/domains/{realm}/sync", {"realm": "made"}, {"scope": "users", "dry-run": "1"}),
        ("DELETE /access/domains/{realm}", {"realm": "made"}, {}),
        ("POST /pools", {}, {"poolid": "made"}),
        ("PUT /pools", {}, {"poolid": "made", "comment": "new"}),
        ("PUT /cluster/pool-limits", {}, {"poolid": "made", "guests": "1"}),
        ("GET /cluster/pool-limits", {}, {"poolid": "made"}),
        ("PUT /pools/{poolid}", {"poolid": "made"}, {"storage": "local"}),
        ("PUT /pools/{poolid}", {"poolid": "made"}, {"storage": "local", "delete": "1"}),
        ("DELETE /pools/{poolid}", {"poolid": "made"}, {}),
        ("POST /pools", {}, {"poolid": "made"}),
        ("DELETE /pools", {}, {"poolid": "made"}),
        ("POST /storage", {}, {**_MADE, "type": "dir", "path": "/srv/made"}),
        ("PUT /storage/{storage}", _MADE, {"content": "images"}),
        (f"POST {_CONTENT}", _MADE, {"vmid": "100", "filename": "", "size": "1M"}),
        (f"GET {_CONTENT}/{{volume}}", _DISK, {}),
        (f"DELETE {_CONTENT}/{{volume}}", _DISK, {"delay": "30"}),
        ("DELETE /storage/{storage}", _MADE, {}),
        ("POST /cluster/config/tokens/{token}", _JOIN_TOKEN, {"secret": "guessed", "node": "n9"}),
        ("DELETE /cluster/config/tokens/{token}", _JOIN_TOKEN, {}),
        ("POST /cluster/metrics/server/{id}", {"id": "made"}, _METRIC_SERVER),
        ("PUT /cluster/metrics/server/{id}", {"id": "made"}, {"proto": "tcp"}),
        ("GET /cluster/metrics/server/{id}", {"id": "made"}, {}),
        ("DELETE /cluster/metrics/server/{id}", {"id": "made"}, {}),
        ("POST /cluster/backup", {}, {"id": "made", "schedule": "21:00", "all": "1"}),
        ("PUT /cluster/backup/{id}", {"id": "made"}, {"prune-backups": "keep-last=3"}),
        ("GET /cluster/backup/{id}", {"id": "made"}, {}),
        ("GET /cluster/backup/{id}/included_volumes", {"id": "made"}, {}),
        ("DELETE /cluster/backup/{id}", {"id": "made"}, {}),
        ("PUT /cluster/options", {}, {"keyboard": "en-us", "next-id": "lower=200,upper=300"}),
        ("PUT /nodes/{node}/config", {}, {"description": "a node"}),
        ("DELETE /nodes/{node}/certificates/custom", {}, {}),
        ("PUT /nodes/{node}/dns", {}, {"search": "example.org", "dns1": "10.99.0.3"}),
        ("PUT /nodes/{node}/time", {}, {"timezone": "Europe/Vienna"}),
        ("POST /nodes/{node}/hosts", {}, {"data": "127.0.0.1 localhost\n"}),
        ("POST /nodes/{node}/network", {}, {"iface": "vmbr7", "type": "bridge"}),
        ("PUT /nodes/{node}/network/{iface}", {"iface": "vmbr7"}, {"type": "bridge", "comments": "x"}),
        ("DELETE /nodes/{node}/network/{iface}", {"iface": "vmbr7"}, {}),
        ("DELETE /nodes/{node}/network", {}, {}),
        *(
            call
            for path, values in _NOTIFICATIONS.items()
            for call in (
                (f"POST /cluster/notifications/{path}", {}, {"name": "made", **values}),
                (f"PUT /cluster/notifications/{path}/{{name}}", {"name": "made"}, {"comment": "x"}),
                (f"GET /cluster/notifications/{path}/{{name}}", {"name": "made"}, {}),
                (f"DELETE /cluster/notifications/{path}/{{name}}", {"name": "made"}, {}),
            )
        ),
        ("DELETE /nodes/{node}/tasks/{upid}", {"node": NODE, "upid": running}, {}),
    ]


_JOIN_TOKENS: Final = "needs a cluster, and root; test_join_tokens.py does it"
_MACHINE: Final = "would change this machine; the lab's tests do it"
_SYSTEMD: Final = "needs systemd; the lab's tests do it"
_NETWORK: Final = "would change this machine; test_api_node_changes.py does it with a stand-in for ifreload"
_CONSOLE: Final = "starts a shell on this machine; the tests of consoles do it"
_NO_ENTRY: Final = "needs an entry in the cluster's files; test_what_clients_read.py does it"
_REPLICATION: Final = "needs a second node and a guest; test_replication_api.py does it"
_FAILOVER: Final = "needs a failed node; test_replica_failover.py does it"
_FENCING: Final = "needs a fence agent; test_ha_fencing.py has one, and test_ha_power_fencing.py a BMC"
_REFUSED: Final = "always refused: not supported"
_PROVIDER: Final = "needs an OpenID provider; test_web_openid.py has one"
_MEMBERS: Final = "needs several members; tests with a stand-in for Corosync do it"
_VM: Final = "needs QEMU; test_vm_operations.py and the lab's tests of VMs do it"
_AGENT: Final = "needs a VM that runs; test_guest_agent_commands.py has a real agent"
_ACME: Final = (
    *(f"POST /cluster/acme/{kind}" for kind in ("account", "plugins")),
    *(f"{method} /cluster/acme/account/{{name}}" for method in ("GET", "PUT", "DELETE")),
    *(f"{method} /cluster/acme/plugins/{{id}}" for method in ("GET", "PUT", "DELETE")),
    *(f"{method} /nodes/{{node}}/certificates/acme/certificate" for method in ("POST", "PUT", "DELETE")),
)
HISTORY: Final = (
    *(f"GET /cluster/history/{name}" for name in ("changes", "show", "dropped")),
    *(f"POST /cluster/history/{name}" for name in ("revert", "restore", "reapply", "dismiss", "erase")),
)
WITHOUT_SUCCESS: Final = {
    **dict.fromkeys(
        ("GET /cluster/sdn/dry-run", "GET /nodes/{node}/sdn/vnets/{vnet}"),
        "needs a node that can create networks; test_sdn.py has two",
    ),
    **dict.fromkeys(HISTORY, "needs a real pmxcfs; test_config_history.py has one"),
    **{
        f"{method} {level}/firewall/trial": "needs an enabled firewall; test_firewall_operations has one"
        for level in ("/cluster", "/nodes/{node}")
        for method in ("POST", "DELETE")
    },
    **{f"GET /nodes/{{node}}/{kind}/{{vmid}}/firewall/simulate": "the guest has no NIC" for kind in VMIDS},
    **dict.fromkeys((*OUTSIDE, *_ACME), "needs a certificate authority; test_certificate_guide.py has one"),
    **dict.fromkeys(PROBES, "needs disks, packages or servers; other tests have them"),
    **{
        call.replace(" ", " /nodes/{node}/disks/"): _MACHINE
        for kind in ("directory", "lvm", "lvmthin", "zfs")
        for call in (f"POST {kind}", f"DELETE {kind}/{{name}}", "POST initgpt", "PUT wipedisk")
    },
    "GET /storage/{storage}/recovery-sheet": "needs root@pam, and a storage with a key",
    "POST /cluster/config": _MACHINE,
    "POST /cluster/config/join": _MACHINE,
    "POST /cluster/config/links": _MEMBERS,
    "PUT /cluster/config/links/{link}": _MEMBERS,
    "POST /cluster/config/qdevice": _MEMBERS,
    "DELETE /cluster/config/qdevice": _MEMBERS,
    "POST /cluster/config/qdevice/request": _MEMBERS,
    "DELETE /cluster/config/links/{link}": _MEMBERS,
    "PUT /cluster/config/nodes/{node}": _MEMBERS,
    "PUT /cluster/config/nodes/{node}/name": _MEMBERS,
    "PUT /cluster/config/name": _MEMBERS,
    "POST /nodes/{node}/readdressed": "would change this machine; test_network_changes.py does it",
    "POST /nodes/{node}/renamed": "would change this machine; test_network_changes.py does it",
    "PUT /cluster/config/qdevice": _MEMBERS,
    "PUT /cluster/ha/fast-failover": "needs Corosync; test_fast_guide.py does it",
    "POST /cluster/ha/status/pause-fast-failover": "needs HA daemons; test_fast_guide.py does it",
    "POST /cluster/config/nodes/{node}": _MACHINE,
    "DELETE /cluster/config/nodes/{node}": _MACHINE,
    "POST /cluster/config/nodes/{node}/cleanup": "would change this machine; test_farewell.py does it",
    "GET /cluster/config/ca": "there is none yet; test_join_tokens.py does it",
    "GET /cluster/config/tokens": _JOIN_TOKENS,
    "POST /cluster/config/tokens": _JOIN_TOKENS,
    "POST /cluster/config/join/token": _JOIN_TOKENS,
    "PUT /cluster/quorum": "needs a cluster; test_node_operations.py does it",
    "POST /cluster/config/tokens/{token}": _JOIN_TOKENS,
    "DELETE /cluster/config/tokens/{token}": _JOIN_TOKENS,
    "POST /cluster/config/check": "needs a cluster to join; test_preflight.py does it",
    "POST /cluster/config/probe": "needs a cluster; test_preflight.py does it",
    "GET /cluster/config/join": "needs a cluster, which this node is not in; the lab's tests do it",
    "PUT /access/tfa/{userid}/{id}": "recovery keys cannot be described; test_api_access.py changes others",
    "POST /nodes/{node}/storage/{storage}/upload": "needs a file; test_api_proxmoxer.py sends one",
    "POST /nodes/{node}/storage/{storage}/download-url": "needs a server; test_storage_download.py has one",
    "PUT /nodes/{node}/aplinfo": "needs a server; test_images.py has one",
    "POST /nodes/{node}/aplinfo": "needs a server; test_pveam.py has one",
    "POST /nodes/{node}/storage/{storage}/build-template": "needs a mirror; test_template_build.py has one",
    "POST /nodes/{node}/storage/{storage}/oci-registry-pull": "needs a registry; test_pveam.py has one",
    "POST /nodes/{node}/lxc": "needs a template; test_container_create.py has some",
    "DELETE /nodes/{node}/lxc/{vmid}": "would remove the container; test_container_create.py does it",
    "GET /nodes/{node}/storage/{storage}/import-metadata": "needs an OVA; test_vm_import_ovf.py has one",
    f"POST {_CONTENT}/{{volume}}": "needs a disk; test_storage_copy.py has one",
    **{
        call.replace(" ", " /nodes/{node}/lxc/{vmid}/"): "needs volumes; test_container_volumes.py has some"
        for call in (
            *(
                "POST move_volume",
                "PUT resize",
                "POST clone",
                "POST template",
                "POST migrate",
                "POST snapshot",
            ),
            *("DELETE snapshot/{snapname}", "PUT snapshot/{snapname}/config"),
            "POST snapshot/{snapname}/rollback",
        )
    },
    "POST /nodes/{node}/qemu/{vmid}/move_disk": "needs a disk; test_vm_disks.py has one",
    "POST /nodes/{node}/certificates/custom": "needs a key of its own; test_own_certificates.py does it",
    "POST /nodes/{node}/recover": "needs a dead node; test_node_recovery.py has one",
    "PUT /cluster/confinement": "needs root; test_confinement_settings.py does it",
    **{
        f"{method} /nodes/{{node}}/storage/{{storage}}/recovery": "needs root; see test_disaster_choices.py"
        for method in ("GET", "POST")
    },
    **{
        f"POST /nodes/{{node}}/storage/{{storage}}/{name}": "needs a share; test_nfs_identity.py has one"
        for name in ("accept", "relocate")
    },
    **dict.fromkeys(
        (
            "POST /cluster/networks",
            *(f"{method} /cluster/networks/{{name}}" for method in ("GET", "PUT", "DELETE")),
        ),
        "would change this machine; test_private_networks.py has nodes",
    ),
    "POST /nodes/{node}/apt/update": "would change this machine; test_apt.py has a repository",
    **dict.fromkeys(
        (
            *("POST /cluster/shutdown", "DELETE /cluster/shutdown", "POST /cluster/balance"),
            "POST /cluster/upgrade",
            *(
                f"POST /cluster/upgrade/{end}"
                for end in ("plan", "pause", "resume", "skip", "accept", "abort")
            ),
            *("POST /nodes/{node}/drain", "DELETE /nodes/{node}/drain", "POST /nodes/{node}/apt/upgrade"),
        ),
        "would change this machine; the tests in lab/upgrade have nodes",
    ),
    "POST /nodes/{node}/status": _MACHINE,
    "POST /nodes/{node}/startall": _MACHINE,
    "POST /nodes/{node}/stopall": _MACHINE,
    "POST /nodes/{node}/suspendall": "needs running VMs; test_bulk_actions.py has some",
    **{
        f"POST /cluster/bulk-action/guest/{action}": "needs running VMs; test_bulk_actions.py has some"
        for action in ("start", "shutdown", "suspend", "migrate")
    },
    "PUT /nodes/{node}/network": _NETWORK,
    **dict.fromkeys(
        (
            *(f"{method} /nodes/{{node}}/management-bridge" for method in ("GET", "POST")),
            "POST /nodes/{node}/network-confirm",
        ),
        "needs a node's real interfaces; test_host_network.py does it",
    ),
    "POST /nodes/{node}/termproxy": _CONSOLE,
    "POST /nodes/{node}/wakeonlan": "sends into the network; test_pvenode.py does it on this host alone",
    "POST /nodes/{node}/vncshell": _REFUSED,
    "GET /nodes/{node}/vncwebsocket": _CONSOLE,
    f"PUT {_CONTENT}/{{volume}}": "needs a backup; test_storage_changes.py does it",
    **dict.fromkeys(
        (
            *("POST /nodes/{node}/vzdump", "POST /nodes/{node}/vzdump/verify"),
            "GET /nodes/{node}/vzdump/extractconfig",
            *(f"{method} /nodes/{{node}}/storage/{{storage}}/prunebackups" for method in ("GET", "DELETE")),
            *(f"{method} /nodes/{{node}}/storage/{{storage}}/maintenance" for method in ("GET", "POST")),
        ),
        "needs a guest or its backups; the tests in unit/backup have them",
    ),
    **dict.fromkeys(
        (
            "POST /nodes/{node}/vzdump/restore-test",
            *(f"GET /nodes/{{node}}/vzdump/restore-test/{{vmid}}{end}" for end in ("", "/screenshot")),
            *(f"GET /nodes/{{node}}/storage/{{storage}}/file-restore/{end}" for end in ("list", "download")),
        ),
        "needs a guest's backup; the tests in lab/restic have them",
    ),
    "GET /nodes/{node}/qemu/{vmid}/snapshot/{snapname}/config": _NO_ENTRY,
    "GET /nodes/{node}/lxc/{vmid}/snapshot/{snapname}/config": _NO_ENTRY,
    **{
        f"{method} {prefix}/ceph/{path}": "needs Ceph; test_ceph_node.py and test_ceph_cluster.py have one"
        for method, prefix, paths in (
            ("GET", "/cluster", "status flags flags/{flag}"),
            ("PUT", "/cluster", "flags flags/{flag}"),
            ("GET", "/nodes/{node}", "status cfg/raw cfg/db cmd-safety mon mgr mds osd rules fs"),
            ("GET", "/nodes/{node}", "pool pool/{name}/status"),
            ("POST", "/nodes/{node}", "init start stop restart mon/{monid} mgr/{id} mds/{name} fs/{name}"),
            ("POST", "/nodes/{node}", "pool osd osd/{osdid}/in osd/{osdid}/out osd/{osdid}/scrub"),
            ("PUT", "/nodes/{node}", "pool/{name}"),
            ("DELETE", "/nodes/{node}", "mon/{monid} mgr/{id} mds/{name} osd/{osdid} pool/{name}"),
        )
        for path in paths.split()
    },
    "POST /cluster/notifications/targets/{name}/test": "needs a server; test_notification_api.py has one",
    "GET /cluster/ha/fencing/agents/{agent}": _FENCING,
    "GET /cluster/ha/fencing/devices/{device}": _FENCING,
    "POST /cluster/ha/fencing/devices": _FENCING,
    "PUT /cluster/ha/fencing/devices/{device}": _FENCING,
    "DELETE /cluster/ha/fencing/devices/{device}": _FENCING,
    "PUT /cluster/ha/fencing/devices/{device}/nodes/{node}": _FENCING,
    "DELETE /cluster/ha/fencing/devices/{device}/nodes/{node}": _FENCING,
    "POST /cluster/ha/fencing/test": _FENCING,
    "POST /cluster/ha/fencing/confirm-off": _FENCING,
    **dict.fromkeys(
        ("GET /cluster/ha/protect", "POST /cluster/ha/protect", "POST /cluster/ha/unprotect"),
        "needs a cluster; test_protect.py has one",
    ),
    **dict.fromkeys(
        (
            *(f"POST /cluster/sites/{end}" for end in ("invite", "join", "protect", "unprotect")),
            *(f"POST /cluster/sites/{end}" for end in ("takeover", "resign")),
            *(f"{method} /cluster/sites/peers/{{name}}" for method in ("PUT", "DELETE")),
            *(f"POST /nodes/{{node}}/sites/{end}" for end in ("rehearse", "drop-points")),
            "POST /cluster/sites/incoming",
            *(f"{method} /cluster/sites/incoming/{{vmid}}" for method in ("PUT", "DELETE")),
            *(f"POST /nodes/{{node}}/{kind}/{{vmid}}/remote_migrate" for kind in ("qemu", "lxc")),
        ),
        "needs a second cluster; the tests in lab/sites have one",
    ),
    "GET /cluster/ha/status/what-if": "needs the name of a node; test_what_if.py has it",
    **{
        call.replace(" ", " /cluster/ha/"): "needs guests or old groups; test_ha_operations.py has them"
        for call in (
            *(
                "GET groups",
                "POST groups",
                "GET groups/{group}",
                "PUT groups/{group}",
                "DELETE groups/{group}",
            ),
            *("POST resources", "PUT resources/{sid}", "DELETE resources/{sid}", "POST resources/{sid}/stop"),
            *(
                "POST resources/{sid}/migrate",
                "POST resources/{sid}/relocate",
                "GET resources/{sid}/warnings",
            ),
            *("POST rules", "PUT rules/{rule}", "DELETE rules/{rule}"),
        )
    },
    **{
        f"POST /cluster/ha/status/{command}": "needs an HA master; test_ha_operations.py has its status"
        for command in ("arm-ha", "disarm-ha", "node-maintenance")
    },
    "GET /cluster/ha/resources/{sid}": _NO_ENTRY,
    "GET /cluster/ha/rules/{rule}": _NO_ENTRY,
    "GET /nodes/{node}/replication/{id}": _NO_ENTRY,
    "GET /nodes/{node}/replication/{id}/status": _NO_ENTRY,
    "GET /nodes/{node}/replication/{id}/log": _REPLICATION,
    "POST /nodes/{node}/replication/{id}/schedule_now": _REPLICATION,
    "POST /cluster/replication/{id}/accept-loss": _FAILOVER,
    "POST /nodes/{node}/lost-writes": _FAILOVER,
    "POST /nodes/{node}/promote": _FAILOVER,
    "POST /nodes/{node}/unlock-guest": "needs a locked guest; test_settings_plans.py has one",
    "POST /cluster/replication": _REPLICATION,
    **{f"{method} /cluster/replication/{{id}}": _REPLICATION for method in ("GET", "PUT", "DELETE")},
    "GET /nodes/{node}/services": _SYSTEMD,
    "GET /nodes/{node}/services/{service}/state": _SYSTEMD,
    "POST /nodes/{node}/services/{service}/start": _MACHINE,
    "POST /nodes/{node}/services/{service}/stop": _MACHINE,
    "POST /nodes/{node}/services/{service}/restart": _MACHINE,
    "POST /nodes/{node}/services/{service}/reload": _MACHINE,
    "POST /access/openid/auth-url": _REFUSED,
    "POST /access/openid/login": _REFUSED,
    "POST /access/domains/{realm}/login-test": _PROVIDER,
    "PUT /access/domains/{realm}/login-test": _PROVIDER,
    "POST /nodes/{node}/qemu": _VM,
    "DELETE /nodes/{node}/qemu/{vmid}": _VM,
    "POST /nodes/{node}/migrateall": _VM,
    **{
        call.replace(
            " ", " /nodes/{node}/lxc/{vmid}/"
        ): "needs LXC; test_container_runs.py does it in the lab"
        for call in (
            "POST termproxy",
            "GET vncwebsocket",
            *(f"POST status/{name}" for name in ("start", "stop", "shutdown", "reboot")),
        )
    },
    "PUT /nodes/{node}/lxc/{vmid}/config": "needs an option; test_container_config.py does it",
    **{
        f"POST /nodes/{{node}}/lxc/{{vmid}}/{name}": _REFUSED
        for name in ("vncproxy", "status/suspend", "status/resume")
    },
    **{
        call.replace(" ", " /nodes/{node}/qemu/{vmid}/"): _VM
        for call in (
            *(
                "GET confinement",
                "PUT confinement",
                "GET cloudinit",
                "PUT cloudinit",
                "GET cloudinit/dump",
                "POST config",
                "PUT config",
                "PUT resize",
                "PUT unlink",
                "POST monitor",
                "POST migrate",
            ),
            *("POST termproxy", "POST vncproxy", "GET vncwebsocket", "POST status/start", "POST status/stop"),
            *("POST status/shutdown", "POST status/reboot", "POST status/reset", "POST status/suspend"),
            *("POST status/resume", "POST clone", "POST template", "POST snapshot", "PUT sendkey"),
            *("DELETE snapshot/{snapname}", "PUT snapshot/{snapname}/config"),
            "POST snapshot/{snapname}/rollback",
        )
    },
    **{f"{operation.method} {operation.path}": _AGENT for operation in agent.OPERATIONS},
}
"""Operations that need not answer 200 here, and why."""
