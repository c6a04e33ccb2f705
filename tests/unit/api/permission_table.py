"""Who may call each operation, written by hand from the specification (pvecm 6.5 to 6.9), not from the code.

`test_permission_walk` walks all operations as every kind of caller and compares. A new operation fails there
until it has a line here: add one to `EXPECTED`, and to `SAMPLES` a value for each new mandatory parameter.
What a handler leaves out of its answer is tested in the room of the handler.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True)
class Expected:
    """Who passes. ``needs``: alternatives, each (path, privilege), several joined by ``&`` for all of them.

    ``own``: passes for what belongs to the caller himself; ``tokens``: whether API tokens may call it;
    ``not_on_root``: refused to all but root@pam when it is about root@pam.
    """

    kind: str
    needs: tuple[tuple[tuple[str, str], ...], ...] = ()
    own: bool = False
    tokens: bool = True
    not_on_root: bool = False


WORLD = Expected("world")
"""Without a login."""
LOGGED_IN = Expected("logged in")
"""Everybody who is logged in; what is shown may depend on more."""
ROOT = Expected("root")
"""root@pam alone, not its API tokens."""


def needs(
    path: str, *alternatives: str, own: bool = False, tokens: bool = True, not_on_root: bool = False
) -> Expected:
    """``needs("/", "Sys.Audit")``; ``needs("", "/a:Priv.A & /b:Priv.B")`` when paths differ."""
    parsed = []
    for alternative in alternatives:
        parts = [part.strip() for part in alternative.split("&")]
        pairs = (part.split(":", 1) if ":" in part else (path, part) for part in parts)
        parsed.append(tuple((where, privilege) for where, privilege in pairs))
    return Expected("needs", tuple(parsed), own, tokens, not_on_root)


AUDIT = needs("/", "Sys.Audit")
CEPH_READ = needs("/", "Sys.Audit", "Datastore.Audit")
CEPH_MODIFY = needs("/", "Sys.Modify")
FENCING = needs("/", "Sys.Console & Sys.PowerMgmt")
PLANNED_WORK = needs("/", "Sys.Modify & Sys.PowerMgmt")
READ_USER = needs("/access/groups", "User.Modify", "Sys.Audit", own=True)
READ_TOKENS = needs("/access/groups", "User.Modify", own=True)
OWN_OR_USER_MODIFY = needs("/access/groups", "User.Modify", own=True, not_on_root=True)
OWN_OR_USER_MODIFY_NO_TOKEN = needs("/access/groups", "User.Modify", own=True, tokens=False, not_on_root=True)
USER_MODIFY = needs("/access/groups", "User.Modify", not_on_root=True)
MANAGE_USER = needs("", "/access/realm/pve:Realm.AllocateUser & /access/groups:User.Modify", not_on_root=True)
REALM = needs("/access/realm", "Realm.Allocate")
GROUP = needs("/access/groups", "Group.Allocate")
ROLE = needs("/access", "Sys.Modify")
POOL = needs("/pool/web", "Pool.Allocate")
NOTIFY_USE = needs("/mapping/notifications", "Mapping.Audit", "Mapping.Modify", "Mapping.Use")
NOTIFY_READ = needs("/mapping/notifications", "Mapping.Audit", "Mapping.Modify")
NOTIFY_MODIFY = needs("/mapping/notifications", "Mapping.Modify")
NOTIFY_ENDPOINT = needs(
    "/mapping/notifications",
    "Mapping.Modify & /:Sys.AccessNetwork",
    "Mapping.Modify & /:Sys.Audit & /:Sys.Modify",
)
READ_SNAPSHOT = needs("/vms/100", "VM.Audit", "VM.Snapshot", "VM.Snapshot.Rollback")
_MAPPINGS = ("pci", "usb", "dir")
_FW_GUESTS = ("/nodes/{node}/qemu/{vmid}", "/nodes/{node}/lxc/{vmid}")
_FW_RULES = {"options": "GET PUT", "rules": "GET POST", "rules/{pos}": "GET PUT DELETE"}
_FW_NAMES = {
    "aliases": "GET POST",
    "aliases/{name}": "GET PUT DELETE",
    "refs": "GET",
    "ipset": "GET POST",
    "ipset/{name}": "GET POST DELETE",
    "ipset/{name}/{cidr}": "GET PUT DELETE",
}
_FW_GROUPS = {"groups": "POST", "groups/{group}": "GET POST DELETE", "groups/{group}/{pos}": "GET PUT DELETE"}
_FW_RUNTIME = dict.fromkeys(("status", "counters", "simulate"), "GET")
_FW_TRIAL = {"trial": "GET POST DELETE"}
HA_CHANGE = needs("/", "Sys.Console")
NODE_AUDIT = needs("/nodes/n1", "Sys.Audit")
NODE_CONSOLE = needs("/nodes/n1", "Sys.Console")
NODE_SYSLOG = needs("/nodes/n1", "Sys.Syslog")
NODE_MODIFY = needs("/nodes/n1", "Sys.Modify")
VM_ALLOCATE = needs("/vms/100", "VM.Allocate")
VM_POWER = needs("/vms/100", "VM.PowerMgmt")
VM_CONSOLE = needs("/vms/100", "VM.Console")
_PARTS = ("Disk", "CDROM", "CPU", "Memory", "Network", "HWType", "Options", "Cloudinit")
VM_CONFIG = needs("/vms/100", *(f"VM.Config.{part}" for part in _PARTS))

SAMPLES: Final[dict[str, str]] = {
    "address": "10.0.0.9",
    "agent": "fence_ipmilan",
    "device": "bmc",
    "authid": "other@pve",
    "certificates": "a certificate",
    "cidr": "10.0.0.1",
    "clustername": "lab",
    "pos": "0",
    "command": "reboot",
    "content": "iso",
    "expected": "1",
    "data": "127.0.0.1 localhost",
    "disk": "scsi0",
    "ds": "cpu",
    "ostemplate": "local:vztmpl/any.tar.zst",
    "dev": "/dev/none",
    "feature": "snapshot",
    "flag": "noout",
    "monid": "n1",
    "osdid": "0",
    "filename": "vm-100-disk-0.raw",
    "fingerprint": ":".join(["AB"] * 32),
    "groupid": "ops",
    "hostname": "10.0.0.1",
    "id": "recovery",
    "idlist": "unused0",
    "iface": "vmbr0",
    "key": "ctrl-alt-delete",
    "mark": "0123456789abcdef",
    "link": "1",
    "name": "db",
    "from-address": "pve@example.org",
    "method": "post",
    "server": "mail.example.org",
    "old": "n3",
    "new": "db",
    "group": "old",
    "newid": "100",
    "node": "n1",
    "password": "long enough",
    "path": "/vms/100",
    "port": "5900",
    "priority": "5",
    "pci-id-or-mapping": "gpu",
    "poolid": "web",
    "privs": "VM.Audit",
    "realm": "corp",
    "roleid": "helper",
    "roles": "PVEAuditor",
    "rule": "apart",
    "search": "example.org",
    "secret": "a secret",
    "service": "corosync",
    "sid": "vm:100",
    "size": "4G",
    "snapname": "before",
    "storage": "local",
    "target": "n2",
    "timeframe": "hour",
    "timezone": "Europe/Vienna",
    "token": "0123abcd",
    "topic": "alerts",
    "tokenid": "automation",
    "type": "recovery",
    "upid": "UPID:n1:000004D2:0000162E:6B02ED03:clusterjoin::other@pve:",
    "url": "https://example.org/a.iso",
    "userid": "other@pve",
    "username": "other@pve",
    "vmid": "100",
    "zone": "zone1",
    "vnet": "vnet1",
    "subnet": "10.0.0.0-24",
    "ipam": "pve",
    "ip": "10.0.0.9",
    "filepath": "/",
    "volume": "100/vm-100-disk-0.raw",
    "vncticket": "PVEVNC:00000000::AAAA",
}
"""A value for every mandatory parameter, by its name."""

SAMPLES_OF: Final[dict[str, dict[str, str]]] = {
    "POST /access/domains": {"type": "ldap"},
    "POST /access/domains/{realm}/login-test": {"redirect-url": "https://n1"},
    "PUT /access/domains/{realm}/login-test": {"redirect-url": "https://n1", "state": "s", "code": "c"},
    "POST /cluster/acme/account": {"contact": "a@example.org"},
    "POST /cluster/acme/plugins": {"type": "dns", "id": "dns"},
    "POST /cluster/jobs/realm-sync/{id}": {"schedule": "daily"},
    **{f"POST /cluster/mapping/{kind}": {"map": "node=n1"} for kind in _MAPPINGS},
    **{
        f"POST {path}": {"type": "in", "action": "DROP"}
        for path in (
            "/cluster/firewall/groups/{group}",
            *(f"{base}/firewall/rules" for base in ("/cluster", "/nodes/{node}", *_FW_GUESTS)),
        )
    },
    "POST /nodes/{node}/network": {"type": "bridge"},
    "POST /cluster/sdn/zones": {"type": "simple"},
    "POST /cluster/sdn/vnets/{vnet}/subnets": {"type": "subnet"},
    "POST /cluster/sdn/vnets/{vnet}/firewall/rules": {"type": "forward", "action": "DROP"},
    "PUT /nodes/{node}/network/{iface}": {"type": "bridge"},
    "GET /nodes/{node}/replication/{id}": {"id": "100-0"},
    "GET /nodes/{node}/replication/{id}/status": {"id": "100-0"},
    "GET /nodes/{node}/replication/{id}/log": {"id": "100-0"},
    "POST /nodes/{node}/replication/{id}/schedule_now": {"id": "100-0"},
    "POST /cluster/replication/{id}/accept-loss": {"id": "100-0"},
    "POST /nodes/{node}/unlock-guest": {"vmid": "100"},
    "POST /nodes/{node}/promote": {"vmid": "100"},
    "POST /nodes/{node}/lost-writes": {"volume": "local:100/vm-100-lost-7-disk-0.raw"},
    "POST /cluster/health/mutes": {"code": "DISK_FULL", "subject": "node/n1", "reason": "x", "until": "1d"},
    "DELETE /cluster/health/mutes": {"code": "DISK_FULL", "subject": "node/n1"},
    "GET /cluster/history/show": {"change": "0123456789ab"},
    "POST /cluster/history/revert": {"change": "0123456789ab"},
    "GET /cluster/ha/protect": {"vmids": "100"},
    "POST /cluster/ha/protect": {"vmids": "100"},
    "POST /cluster/ha/unprotect": {"vmids": "100"},
    "POST /cluster/sites/protect": {"vmids": "100", "site": "berlin"},
    "POST /cluster/sites/unprotect": {"vmids": "100"},
    "POST /cluster/sites/incoming": {
        "link": "a" * 32,
        "key-digest": "a" * 64,
        **dict.fromkeys(("guest", "target-storage", "target-bridge", "shared"), "none"),
    },
    "DELETE /cluster/sites/incoming/{vmid}": {"link": "a" * 32},
    **{
        f"POST /nodes/{{node}}/{kind}/{{vmid}}/remote_migrate": {
            "target-endpoint": "host=192.0.2.1,apitoken=none",
            **dict.fromkeys(("target-storage", "target-bridge"), "1"),
        }
        for kind in ("qemu", "lxc")
    },
    "POST /nodes/{node}/sites/rehearse": {"vmids": "100"},
    "POST /cluster/replication": {"id": "100-0", "target": "n2", "type": "local"},
    **{f"{method} /cluster/replication/{{id}}": {"id": "100-0"} for method in ("GET", "PUT", "DELETE")},
    "POST /nodes/{node}/qemu/{vmid}/monitor": {"command": "info status"},
    "POST /nodes/{node}/qemu/{vmid}/agent": {"command": "ping"},
    "GET /nodes/{node}/qemu/{vmid}/agent/exec-status": {"pid": "7"},
    "GET /nodes/{node}/qemu/{vmid}/agent/file-read": {"file": "/etc/hostname"},
    "POST /nodes/{node}/qemu/{vmid}/agent/file-write": {"file": "/etc/hostname"},
    "POST /storage": {"type": "dir"},
    "GET /cluster/jobs/schedule-analyze": {"schedule": "daily"},
    "POST /nodes/{node}/aplinfo": {"template": "any.tar.zst"},
    "GET /nodes/{node}/query-oci-repo-tags": {"reference": "registry.invalid/app"},
    "POST /nodes/{node}/storage/{storage}/oci-registry-pull": {"reference": "registry.invalid/app:1"},
    "GET /nodes/{node}/ceph/cmd-safety": {"action": "stop", "service": "osd"},
    "PUT /cluster/ceph/flags/{flag}": {"value": "1"},
    "GET /nodes/{node}/disks/smart": {"disk": "/dev/none"},
    "POST /nodes/{node}/disks/initgpt": {"disk": "/dev/none"},
    "PUT /nodes/{node}/disks/wipedisk": {"disk": "/dev/none"},
    "POST /nodes/{node}/disks/directory": {"device": "/dev/none"},
    "POST /nodes/{node}/disks/lvm": {"device": "/dev/none"},
    "POST /nodes/{node}/disks/lvmthin": {"device": "/dev/none"},
    "POST /nodes/{node}/disks/zfs": {"devices": "/dev/none", "raidlevel": "single"},
    "DELETE /nodes/{node}/disks/lvmthin/{name}": {"volume-group": "none"},
    "GET /nodes/{node}/scan/iscsi": {"portal": "san.invalid"},
    "GET /nodes/{node}/scan/pbs": {"server": "-", "username": "a@pbs", "password": "x"},
    "GET /nodes/{node}/scan/lvmthin": {"vg": "none"},
    "POST /cluster/ha/groups": {"group": "old", "nodes": "n1"},
    "POST /nodes/{node}/readdressed": {"member": "n3", "old": "10.0.0.3", "new": "10.0.0.9"},
    "POST /cluster/ha/rules": {"type": "node-affinity", "resources": "vm:100"},
    "PUT /cluster/ha/rules/{rule}": {"type": "node-affinity"},
    "GET /cluster/ha/status/what-if": {"nodes": "n1"},
    "PUT /cluster/ha/fast-failover": {"enabled": "1"},
    "PUT /cluster/confinement": {"enabled": "1"},
    "PUT /nodes/{node}/qemu/{vmid}/confinement": {"mode": "on"},
    "POST /cluster/ha/status/disarm-ha": {"resource-mode": "freeze"},
    "POST /cluster/ha/status/node-maintenance": {"enable": "1"},
    "GET /nodes/{node}/storage/{storage}/import-metadata": {"volume": "import/a.ova"},
    "PUT /nodes/{node}/storage/{storage}/content/{volume}": {
        "volume": "backup/vzdump-qemu-100-2026_12_01-02_00_05.vma"
    },
}
"""Where the name alone does not say what fits."""

_BACKUP_ROOT_ONLY: Final = {"dumpdir": "/none", "tmpdir": "/none", "script": "/none", "cluster-config": "1"}
FOR_ROOT: Final[dict[str, dict[str, str]]] = {
    "POST /nodes/{node}/stopall": {"ignore-ha": "1"},
    "POST /cluster/upgrade": {"package": "/root/a.deb", "from": "/root/dist"},
    "POST /cluster/upgrade/plan": {"package": "/root/a.deb", "from": "/root/dist"},
    "POST /nodes/{node}/vzdump": {**_BACKUP_ROOT_ONLY, "job-id": "nightly"},
    "POST /cluster/backup": _BACKUP_ROOT_ONLY,
    "PUT /cluster/backup/{id}": _BACKUP_ROOT_ONLY,
    "DELETE /nodes/{node}/qemu/{vmid}": {"skiplock": "1"},
    "PUT /nodes/{node}/qemu/{vmid}/config": {"skiplock": "1"},
    "POST /nodes/{node}/qemu/{vmid}/config": {"skiplock": "1"},
    "POST /nodes/{node}/qemu/{vmid}/migrate": {
        "force": "1",
        "migration_type": "insecure",
        "migration_network": "10.0.0.0/24",
    },
    "POST /nodes/{node}/qemu/{vmid}/move_disk": {"skiplock": "1"},
    "PUT /nodes/{node}/qemu/{vmid}/resize": {"skiplock": "1"},
    "PUT /nodes/{node}/qemu/{vmid}/sendkey": {"skiplock": "1"},
    "POST /nodes/{node}/qemu/{vmid}/status/start": {
        "skiplock": "1",
        "force-cpu": "host",
        "migratedfrom": "n2",
        "migration_network": "10.0.0.0/24",
        "migration_type": "secure",
        "nets-host-mtu": "net0=1500",
        "stateuri": "tcp",
        "targetstorage": "local",
        "with-conntrack-state": "yes",
    },
    "POST /nodes/{node}/qemu/{vmid}/status/stop": {"skiplock": "1", "keepActive": "1", "migratedfrom": "n2"},
    "POST /nodes/{node}/qemu/{vmid}/status/shutdown": {"skiplock": "1", "keepActive": "1"},
    "POST /nodes/{node}/lxc/{vmid}/status/start": {"skiplock": "1"},
    "POST /nodes/{node}/lxc/{vmid}/status/stop": {"skiplock": "1"},
    "POST /nodes/{node}/qemu/{vmid}/status/reset": {"skiplock": "1"},
    "POST /nodes/{node}/qemu/{vmid}/status/suspend": {"skiplock": "1"},
    "POST /nodes/{node}/qemu/{vmid}/status/resume": {"skiplock": "1", "nocheck": "1"},
}
"""Options that only root@pam may set, not even its API tokens, with a value that sets them."""

EXPECTED: Final[dict[str, Expected]] = {
    # 6.6
    "GET /": LOGGED_IN,
    "GET /version": LOGGED_IN,
    "GET /cluster": LOGGED_IN,
    "GET /cluster/backup": AUDIT,
    "GET /cluster/backup/{id}": AUDIT,
    "GET /cluster/backup/{id}/included_volumes": AUDIT,
    **dict.fromkeys(
        ("POST /cluster/backup", "PUT /cluster/backup/{id}", "DELETE /cluster/backup/{id}"),
        needs("/", "Sys.Modify"),
    ),
    "GET /cluster/jobs/schedule-analyze": LOGGED_IN,
    "GET /nodes/{node}/storage/{storage}/prunebackups": needs(
        "/storage/local", "Datastore.Audit", "Datastore.AllocateSpace"
    ),
    "GET /nodes/{node}/storage/{storage}/recovery": ROOT,
    "POST /nodes/{node}/storage/{storage}/recovery": ROOT,
    "GET /nodes/{node}/storage/{storage}/maintenance": needs(
        "/storage/local", "Datastore.Audit", "Datastore.Allocate"
    ),
    "POST /nodes/{node}/storage/{storage}/maintenance": needs("/storage/local", "Datastore.Allocate"),
    # The handlers: storages and guests (test_backup_permissions)
    "DELETE /nodes/{node}/storage/{storage}/prunebackups": LOGGED_IN,
    "POST /nodes/{node}/vzdump": LOGGED_IN,
    "GET /nodes/{node}/vzdump/defaults": LOGGED_IN,
    "GET /nodes/{node}/vzdump/extractconfig": LOGGED_IN,
    "POST /nodes/{node}/vzdump/verify": LOGGED_IN,
    # The handlers, as for reading a backup (the tests in lab/restic)
    "POST /nodes/{node}/vzdump/restore-test": LOGGED_IN,
    "GET /nodes/{node}/storage/{storage}/file-restore/list": LOGGED_IN,
    "GET /nodes/{node}/storage/{storage}/file-restore/download": LOGGED_IN,
    "GET /nodes/{node}/vzdump/restore-test/{vmid}": needs("/vms/100", "VM.Audit", "VM.Backup"),
    "GET /nodes/{node}/vzdump/restore-test/{vmid}/screenshot": needs("/vms/100", "VM.Backup"),
    "GET /cluster/history": LOGGED_IN,
    "GET /cluster/history/changes": LOGGED_IN,  # the handler: each file and record
    "GET /cluster/history/show": LOGGED_IN,
    "POST /cluster/history/revert": LOGGED_IN,  # the handler: a guest's options, else root
    "GET /cluster/history/dropped": ROOT,
    **{f"POST /cluster/history/{name}": ROOT for name in ("restore", "reapply", "dismiss", "erase")},
    "GET /cluster/health": LOGGED_IN,  # the handler: each finding's subject
    "GET /cluster/health/mutes": AUDIT,
    "POST /cluster/health/mutes": needs("/", "Sys.Modify"),
    "DELETE /cluster/health/mutes": needs("/", "Sys.Modify"),
    "POST /cluster/health/refresh": needs("/", "Sys.Modify"),
    "GET /cluster/protection": LOGGED_IN,  # the handler: guests
    "GET /cluster/protection/{vmid}": needs("/vms/{vmid}", "VM.Audit"),
    "GET /cluster/ha/protect": needs("/", "Sys.Console"),  # the handler: guests and storage
    "POST /cluster/ha/protect": needs("/", "Sys.Console"),
    "POST /cluster/ha/unprotect": needs("/", "Sys.Console"),
    "GET /cluster/sites/peers": needs("/", "Sys.Audit"),
    "POST /cluster/sites/invite": ROOT,
    "POST /cluster/sites/join": ROOT,
    "PUT /cluster/sites/peers/{name}": ROOT,
    "DELETE /cluster/sites/peers/{name}": ROOT,
    "GET /cluster/sites/guests": LOGGED_IN,  # the handler: guests
    "POST /cluster/sites/protect": needs("/", "Sys.Modify"),  # the handler: guests
    "POST /cluster/sites/unprotect": needs("/", "Sys.Modify"),  # the handler: guests
    "POST /cluster/sites/takeover": LOGGED_IN,  # the handler: guests
    "POST /cluster/sites/resign": needs("/vms/{vmid}", "VM.Allocate & VM.PowerMgmt"),
    **dict.fromkeys(
        (
            "POST /cluster/sites/incoming",  # the handler: storages and bridges
            "PUT /cluster/sites/incoming/{vmid}",
            "DELETE /cluster/sites/incoming/{vmid}",
        ),
        needs("", "/:Sys.Incoming & /vms/100:VM.Allocate"),
    ),
    "POST /nodes/{node}/lxc/{vmid}/remote_migrate": needs("/vms/100", "VM.Migrate"),
    "POST /nodes/{node}/qemu/{vmid}/remote_migrate": needs("/vms/100", "VM.Migrate"),
    "POST /nodes/{node}/sites/rehearse": LOGGED_IN,  # the handler: guests
    "POST /nodes/{node}/sites/drop-points": needs("/vms/{vmid}", "VM.Allocate"),
    "GET /cluster/backup-info/guests": LOGGED_IN,  # the handler: guests
    "GET /cluster/guest-addresses": LOGGED_IN,  # the handler: guests
    "GET /cluster/backup-info": LOGGED_IN,
    "GET /cluster/backup-info/not-backed-up": LOGGED_IN,  # the handler: guests
    "GET /cluster/ceph": LOGGED_IN,
    "GET /cluster/ceph/status": CEPH_READ,
    **dict.fromkeys(("GET /cluster/ceph/flags", "GET /cluster/ceph/flags/{flag}"), AUDIT),
    **dict.fromkeys(("PUT /cluster/ceph/flags", "PUT /cluster/ceph/flags/{flag}"), CEPH_MODIFY),
    "GET /nodes/{node}/ceph": LOGGED_IN,
    **{
        f"{method} /nodes/{{node}}/ceph/{path}": expected
        for method, paths, expected in (
            ("GET", "cfg osd/{osdid} pool/{name}", LOGGED_IN),
            ("GET", "status cfg/raw cfg/db mon mgr mds osd pool pool/{name}/status rules fs", CEPH_READ),
            ("GET", "cmd-safety", AUDIT),
            ("POST", "init start stop restart mon/{monid} mgr/{id} mds/{name} pool fs/{name}", CEPH_MODIFY),
            ("POST", "osd/{osdid}/in osd/{osdid}/out osd/{osdid}/scrub", CEPH_MODIFY),
            ("PUT", "pool/{name}", CEPH_MODIFY),
            ("DELETE", "mon/{monid} mgr/{id} mds/{name} pool/{name}", CEPH_MODIFY),
            ("POST", "osd", ROOT),
            ("DELETE", "osd/{osdid}", ROOT),
        )
        for path in paths.split()
    },
    "GET /cluster/ha": LOGGED_IN,
    "GET /cluster/ha/fencing": LOGGED_IN,
    "GET /cluster/ha/fencing/agents": AUDIT,
    "GET /cluster/ha/fencing/agents/{agent}": AUDIT,
    "GET /cluster/ha/fencing/devices": AUDIT,
    "GET /cluster/ha/fencing/devices/{device}": AUDIT,
    "GET /cluster/ha/fencing/status": AUDIT,
    "POST /cluster/ha/fencing/devices": FENCING,
    "PUT /cluster/ha/fencing/devices/{device}": FENCING,
    "DELETE /cluster/ha/fencing/devices/{device}": FENCING,
    "PUT /cluster/ha/fencing/devices/{device}/nodes/{node}": FENCING,
    "DELETE /cluster/ha/fencing/devices/{device}/nodes/{node}": FENCING,
    "POST /cluster/ha/fencing/test": FENCING,
    "POST /cluster/ha/fencing/confirm-off": FENCING,
    "GET /cluster/ha/groups": AUDIT,
    "GET /cluster/ha/groups/{group}": AUDIT,
    "POST /cluster/ha/groups": HA_CHANGE,
    "PUT /cluster/ha/groups/{group}": HA_CHANGE,
    "DELETE /cluster/ha/groups/{group}": HA_CHANGE,
    "POST /cluster/ha/resources": HA_CHANGE,
    "PUT /cluster/ha/resources/{sid}": HA_CHANGE,
    "DELETE /cluster/ha/resources/{sid}": HA_CHANGE,
    "POST /cluster/ha/resources/{sid}/migrate": HA_CHANGE,
    "POST /cluster/ha/resources/{sid}/relocate": HA_CHANGE,
    "POST /cluster/ha/resources/{sid}/stop": HA_CHANGE,
    "POST /cluster/ha/rules": HA_CHANGE,
    "PUT /cluster/ha/rules/{rule}": HA_CHANGE,
    "DELETE /cluster/ha/rules/{rule}": HA_CHANGE,
    "POST /cluster/ha/status/arm-ha": HA_CHANGE,
    "POST /cluster/ha/status/disarm-ha": HA_CHANGE,
    "GET /cluster/ha/fast-failover": AUDIT,
    "PUT /cluster/ha/fast-failover": HA_CHANGE,
    "POST /cluster/ha/status/pause-fast-failover": HA_CHANGE,
    "POST /cluster/ha/status/node-maintenance": HA_CHANGE,
    "GET /cluster/ha/resources": AUDIT,
    "GET /cluster/ha/resources/{sid}": AUDIT,
    "GET /cluster/ha/resources/{sid}/warnings": AUDIT,
    "GET /cluster/ha/rules": AUDIT,
    "GET /cluster/ha/rules/{rule}": AUDIT,
    "GET /cluster/ha/status": LOGGED_IN,
    "GET /cluster/ha/status/current": AUDIT,
    "GET /cluster/ha/status/what-if": AUDIT,
    "GET /cluster/ha/status/manager_status": AUDIT,
    "GET /storage": LOGGED_IN,  # the handler: storages
    "GET /storage/{storage}": needs("/storage/local", "Datastore.Allocate"),
    "GET /storage/{storage}/recovery-sheet": ROOT,
    "POST /storage": needs("/storage", "Datastore.Allocate"),
    "PUT /storage/{storage}": needs("/storage", "Datastore.Allocate"),
    "POST /nodes/{node}/storage/{storage}/relocate": needs("/storage", "Datastore.Allocate"),
    "POST /nodes/{node}/storage/{storage}/accept": needs("/storage", "Datastore.Allocate"),
    "DELETE /storage/{storage}": needs("/storage", "Datastore.Allocate"),
    "GET /nodes/{node}/replication": LOGGED_IN,  # the handler: guests
    "GET /nodes/{node}/replication/{id}": LOGGED_IN,
    "GET /nodes/{node}/replication/{id}/log": LOGGED_IN,  # the handler: the job's guest, or the node
    "POST /nodes/{node}/replication/{id}/schedule_now": LOGGED_IN,  # the handler: the job's guest
    "POST /nodes/{node}/unlock-guest": ROOT,
    "POST /nodes/{node}/promote": needs("/vms/100", "VM.Migrate & VM.PowerMgmt & VM.Replicate"),
    "GET /nodes/{node}/start-check": needs("/vms/100", "VM.Audit", "VM.PowerMgmt", "VM.Migrate"),
    "GET /nodes/{node}/lost-writes": LOGGED_IN,  # the handler: guests
    "POST /nodes/{node}/lost-writes": LOGGED_IN,  # the handler: both guests and the storage
    "POST /cluster/replication/{id}/accept-loss": LOGGED_IN,  # the handler: the job's guest
    "GET /cluster/replication": LOGGED_IN,  # the handler: guests
    "POST /cluster/replication": LOGGED_IN,  # the handler: the job's guest
    "GET /cluster/replication/{id}": LOGGED_IN,  # the handler: the job's guest
    "PUT /cluster/replication/{id}": LOGGED_IN,  # the handler: the job's guest
    "DELETE /cluster/replication/{id}": LOGGED_IN,  # the handler: the job's guest
    "GET /nodes/{node}/replication/{id}/status": LOGGED_IN,  # the handler: guests
    "GET /nodes/{node}/storage/{storage}": LOGGED_IN,
    "GET /nodes/{node}/qemu": LOGGED_IN,  # the handler: guests
    "GET /nodes/{node}/qemu/{vmid}": LOGGED_IN,
    "GET /nodes/{node}/qemu/{vmid}/status": LOGGED_IN,
    "GET /nodes/{node}/qemu/{vmid}/config": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/qemu/{vmid}/snapshot": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/qemu/{vmid}/snapshot/{snapname}": LOGGED_IN,
    "GET /nodes/{node}/qemu/{vmid}/snapshot/{snapname}/config": READ_SNAPSHOT,
    "GET /nodes/{node}/qemu/{vmid}/status/current": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/qemu/{vmid}/agent": LOGGED_IN,
    **{
        f"{method} /nodes/{{node}}/qemu/{{vmid}}/agent{command}": needs(
            "/vms/100", *privileges, "VM.GuestAgent.Unrestricted"
        )
        for method, commands, privileges in (
            (
                "GET",
                "/get-fsinfo /get-host-name /get-osinfo /get-time /get-timezone",
                ["VM.GuestAgent.Audit"],
            ),
            ("GET", "/get-users /get-vcpus /info /network-get-interfaces", ["VM.GuestAgent.Audit"]),
            ("GET", "/get-memory-block-info /get-memory-blocks", ["VM.GuestAgent.Audit"]),
            ("POST", "/ping", ["VM.GuestAgent.Audit"]),
            ("POST", "/fsfreeze-status", ["VM.GuestAgent.Audit", "VM.GuestAgent.FileSystemMgmt"]),
            ("POST", "/fsfreeze-freeze /fsfreeze-thaw /fstrim", ["VM.GuestAgent.FileSystemMgmt"]),
            ("POST", "/shutdown /suspend-disk /suspend-hybrid /suspend-ram", ["VM.PowerMgmt"]),
            ("GET", "/file-read", ["VM.GuestAgent.FileRead"]),
            ("POST", "/file-write", ["VM.GuestAgent.FileWrite"]),
            ("POST", "/exec /set-user-password", []),
            ("GET", "/exec-status", []),
        )
        for command in commands.split()
    },
    "POST /nodes/{node}/qemu/{vmid}/agent": needs("/vms/100", "VM.GuestAgent.Unrestricted"),
    "GET /nodes/{node}/lxc/{vmid}/interfaces": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/lxc/{vmid}/feature": needs("/vms/100", "VM.Audit"),
    "POST /nodes/{node}/lxc/{vmid}/move_volume": needs("/vms/100", "VM.Config.Disk"),
    "PUT /nodes/{node}/lxc/{vmid}/resize": needs("/vms/100", "VM.Config.Disk"),
    "POST /nodes/{node}/lxc/{vmid}/snapshot": needs("/vms/100", "VM.Snapshot"),
    "DELETE /nodes/{node}/lxc/{vmid}/snapshot/{snapname}": needs("/vms/100", "VM.Snapshot"),
    "PUT /nodes/{node}/lxc/{vmid}/snapshot/{snapname}/config": needs("/vms/100", "VM.Snapshot"),
    "POST /nodes/{node}/lxc/{vmid}/snapshot/{snapname}/rollback": needs(
        "/vms/100", "VM.Snapshot", "VM.Snapshot.Rollback"
    ),
    "POST /nodes/{node}/lxc/{vmid}/template": VM_ALLOCATE,
    "POST /nodes/{node}/lxc/{vmid}/clone": needs("", "/vms/100:VM.Clone & /vms/100:VM.Allocate"),
    "GET /nodes/{node}/lxc/{vmid}/migrate": needs("/vms/100", "VM.Migrate"),
    "POST /nodes/{node}/lxc/{vmid}/migrate": needs("/vms/100", "VM.Migrate"),
    "POST /nodes/{node}/qemu": VM_ALLOCATE,  # or on the pool; the handler: options, storages, bridges
    "DELETE /nodes/{node}/qemu/{vmid}": VM_ALLOCATE,
    "POST /nodes/{node}/lxc": VM_ALLOCATE,  # or on the pool; the handler: template, options, storages
    "DELETE /nodes/{node}/lxc/{vmid}": VM_ALLOCATE,
    "PUT /nodes/{node}/qemu/{vmid}/config": VM_CONFIG,  # the handler: each option
    "POST /nodes/{node}/qemu/{vmid}/config": VM_CONFIG,
    "GET /nodes/{node}/qemu/{vmid}/cloudinit": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/qemu/{vmid}/cloudinit/dump": needs("/vms/100", "VM.Audit"),
    "PUT /nodes/{node}/qemu/{vmid}/cloudinit": needs("/vms/100", "VM.Config.Cloudinit"),
    "GET /nodes/{node}/qemu/{vmid}/confinement": needs("/vms/100", "VM.Audit"),
    "PUT /nodes/{node}/qemu/{vmid}/confinement": ROOT,
    "GET /cluster/confinement": AUDIT,
    "PUT /cluster/confinement": ROOT,
    "GET /nodes/{node}/qemu/{vmid}/feature": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/qemu/{vmid}/pending": needs("/vms/100", "VM.Audit"),
    "POST /nodes/{node}/qemu/{vmid}/move_disk": needs("/vms/100", "VM.Config.Disk"),
    "PUT /nodes/{node}/qemu/{vmid}/resize": needs("/vms/100", "VM.Config.Disk"),
    "PUT /nodes/{node}/qemu/{vmid}/unlink": needs("/vms/100", "VM.Config.Disk"),
    "POST /nodes/{node}/qemu/{vmid}/snapshot": needs("/vms/100", "VM.Snapshot"),
    "DELETE /nodes/{node}/qemu/{vmid}/snapshot/{snapname}": needs("/vms/100", "VM.Snapshot"),
    "PUT /nodes/{node}/qemu/{vmid}/snapshot/{snapname}/config": needs("/vms/100", "VM.Snapshot"),
    "POST /nodes/{node}/qemu/{vmid}/snapshot/{snapname}/rollback": needs(
        "/vms/100", "VM.Snapshot", "VM.Snapshot.Rollback"
    ),
    "POST /nodes/{node}/qemu/{vmid}/template": VM_ALLOCATE,
    "POST /nodes/{node}/qemu/{vmid}/clone": needs("", "/vms/100:VM.Clone & /vms/100:VM.Allocate"),
    "GET /nodes/{node}/qemu/{vmid}/migrate": needs("/vms/100", "VM.Migrate"),
    "POST /nodes/{node}/qemu/{vmid}/migrate": needs("/vms/100", "VM.Migrate"),
    "POST /nodes/{node}/migrateall": needs("/", "VM.Migrate"),
    "POST /nodes/{node}/qemu/{vmid}/monitor": needs(  # info, help
        "/vms/100", "Sys.Audit", "Sys.Modify", "/:Sys.Audit", "/:Sys.Modify"
    ),
    "PUT /nodes/{node}/qemu/{vmid}/sendkey": VM_CONSOLE,
    "POST /nodes/{node}/qemu/{vmid}/termproxy": VM_CONSOLE,
    "POST /nodes/{node}/qemu/{vmid}/vncproxy": VM_CONSOLE,
    "GET /nodes/{node}/qemu/{vmid}/vncwebsocket": VM_CONSOLE,  # the handler: the console's own ticket
    "POST /nodes/{node}/qemu/{vmid}/status/start": VM_POWER,
    "POST /nodes/{node}/qemu/{vmid}/status/stop": VM_POWER,
    "POST /nodes/{node}/qemu/{vmid}/status/shutdown": VM_POWER,
    "POST /nodes/{node}/qemu/{vmid}/status/reboot": VM_POWER,
    "POST /nodes/{node}/qemu/{vmid}/status/reset": VM_POWER,
    "POST /nodes/{node}/qemu/{vmid}/status/suspend": VM_POWER,
    "POST /nodes/{node}/qemu/{vmid}/status/resume": VM_POWER,
    **{
        f"POST /nodes/{{node}}/lxc/{{vmid}}/status/{name}": VM_POWER
        for name in ("start", "stop", "shutdown", "reboot", "suspend", "resume")
    },
    "PUT /nodes/{node}/lxc/{vmid}/config": needs(  # the handler: each option
        "/vms/100", *(f"VM.Config.{part}" for part in ("Disk", "CPU", "Memory", "Network", "Options"))
    ),
    "GET /nodes/{node}/lxc/{vmid}/pending": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/lxc/{vmid}/log": VM_CONSOLE,
    "POST /nodes/{node}/lxc/{vmid}/termproxy": VM_CONSOLE,
    "POST /nodes/{node}/lxc/{vmid}/vncproxy": VM_CONSOLE,
    "GET /nodes/{node}/lxc/{vmid}/vncwebsocket": VM_CONSOLE,  # the handler: the console's own ticket
    "GET /nodes/{node}/lxc": LOGGED_IN,  # the handler: guests
    "GET /nodes/{node}/lxc/{vmid}": LOGGED_IN,
    "GET /nodes/{node}/lxc/{vmid}/status": LOGGED_IN,
    "GET /nodes/{node}/lxc/{vmid}/config": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/lxc/{vmid}/snapshot": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/lxc/{vmid}/snapshot/{snapname}": LOGGED_IN,
    "GET /nodes/{node}/lxc/{vmid}/snapshot/{snapname}/config": READ_SNAPSHOT,
    "GET /nodes/{node}/lxc/{vmid}/status/current": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/capacity": LOGGED_IN,  # the handler: storages and guests
    "GET /nodes/{node}/storage": LOGGED_IN,  # the handler: storages
    "GET /nodes/{node}/storage/{storage}/content": needs(
        "/storage/local", "Datastore.Audit", "Datastore.AllocateSpace"
    ),
    "POST /nodes/{node}/storage/{storage}/content": needs("/storage/local", "Datastore.AllocateSpace"),
    "GET /nodes/{node}/storage/{storage}/content/{volume}": needs(
        "", "/storage/local:Datastore.Allocate", "/storage/local:Datastore.Audit & /vms/100:VM.Config.Disk"
    ),
    "PUT /nodes/{node}/storage/{storage}/content/{volume}": needs(
        "", "/storage/local:Datastore.AllocateSpace & /vms/100:VM.Backup"
    ),
    "DELETE /nodes/{node}/storage/{storage}/content/{volume}": needs("/storage/local", "Datastore.Allocate"),
    "POST /nodes/{node}/storage/{storage}/content/{volume}": ROOT,
    "GET /nodes/{node}/storage/{storage}/import-metadata": needs(
        "/storage/local", "Datastore.Allocate", "Datastore.AllocateSpace", "Datastore.Audit"
    ),
    "GET /nodes/{node}/aplinfo": LOGGED_IN,
    "GET /nodes/{node}/images": LOGGED_IN,
    "PUT /nodes/{node}/aplinfo": needs("/nodes/n1", "Sys.AccessNetwork"),
    "POST /nodes/{node}/aplinfo": needs("/storage/local", "Datastore.AllocateTemplate"),
    "POST /nodes/{node}/storage/{storage}/build-template": needs(
        "/storage/local", "Datastore.AllocateTemplate"
    ),
    "GET /nodes/{node}/query-oci-repo-tags": needs("/nodes/n1", "Sys.AccessNetwork"),
    "POST /nodes/{node}/storage/{storage}/oci-registry-pull": needs(
        "", "/storage/local:Datastore.AllocateTemplate & /nodes/n1:Sys.AccessNetwork"
    ),
    "GET /nodes/{node}/query-url-metadata": needs(
        "", "/:Sys.Audit & /:Sys.Modify", "/nodes/n1:Sys.AccessNetwork"
    ),
    "POST /nodes/{node}/storage/{storage}/upload": needs("/storage/local", "Datastore.AllocateTemplate"),
    "POST /nodes/{node}/storage/{storage}/download-url": needs(
        "",
        "/storage/local:Datastore.AllocateTemplate & /:Sys.Audit & /:Sys.Modify",
        "/storage/local:Datastore.AllocateTemplate & /nodes/n1:Sys.AccessNetwork",
    ),
    "GET /nodes/{node}/storage/{storage}/status": needs(
        "/storage/local", "Datastore.Audit", "Datastore.AllocateSpace"
    ),
    "GET /cluster/links": AUDIT,
    "GET /cluster/log": LOGGED_IN,
    "GET /cluster/nextid": LOGGED_IN,
    "GET /cluster/options": LOGGED_IN,
    "PUT /cluster/options": needs("/", "Sys.Modify"),
    "GET /cluster/resources": LOGGED_IN,
    "GET /cluster/status": AUDIT,
    "GET /cluster/tasks": LOGGED_IN,
    "GET /cluster/quorum": AUDIT,
    "PUT /cluster/quorum": ROOT,
    # 6.5
    "GET /cluster/config": AUDIT,
    "POST /cluster/config": ROOT,
    "GET /cluster/config/apiversion": AUDIT,
    "GET /cluster/config/join": AUDIT,
    "POST /cluster/config/join": ROOT,
    "POST /cluster/config/join/token": ROOT,
    "GET /cluster/config/links": AUDIT,
    "GET /cluster/config/readdress": AUDIT,
    "POST /cluster/config/links": ROOT,
    "PUT /cluster/config/links/{link}": ROOT,
    "DELETE /cluster/config/links/{link}": ROOT,
    "GET /cluster/config/nodes": AUDIT,
    "POST /cluster/config/nodes/{node}": ROOT,
    "PUT /cluster/config/nodes/{node}": ROOT,
    "DELETE /cluster/config/nodes/{node}": ROOT,
    "PUT /cluster/config/nodes/{node}/name": ROOT,
    "PUT /cluster/config/name": ROOT,
    "POST /nodes/{node}/readdressed": ROOT,
    "POST /nodes/{node}/renamed": ROOT,
    "GET /cluster/config/nodes/{node}/traces": AUDIT,
    "POST /cluster/config/nodes/{node}/cleanup": ROOT,
    "GET /cluster/config/qdevice": AUDIT,
    "POST /cluster/config/qdevice": ROOT,
    "PUT /cluster/config/qdevice": ROOT,
    "DELETE /cluster/config/qdevice": ROOT,
    "POST /cluster/config/qdevice/request": ROOT,
    "GET /cluster/config/totem": AUDIT,
    "GET /cluster/config/ca": WORLD,
    "POST /cluster/config/check": ROOT,
    "POST /cluster/config/probe": ROOT,
    "GET /cluster/config/tokens": ROOT,
    "POST /cluster/config/tokens": ROOT,
    "POST /cluster/config/tokens/{token}": WORLD,  # the handler: the token's secret
    "DELETE /cluster/config/tokens/{token}": ROOT,
    # 6.7, 7: logging in
    "GET /access": LOGGED_IN,
    "GET /access/ticket": WORLD,
    "POST /access/ticket": WORLD,
    "POST /access/vncticket": WORLD,
    "POST /access/openid/auth-url": WORLD,
    "POST /access/openid/login": WORLD,
    "PUT /access/password": needs(
        "",
        "/access/realm/pve:Realm.AllocateUser & /access/groups:User.Modify",
        own=True,
        tokens=False,
        not_on_root=True,
    ),
    "GET /access/permissions": LOGGED_IN,  # one's own; of others: see the walk
    # Realms
    "GET /access/consent": WORLD,
    "GET /access/domains": WORLD,
    "POST /access/domains": REALM,
    "GET /access/domains/{realm}": needs("/access/realm", "Realm.Allocate", "Sys.Audit"),
    "PUT /access/domains/{realm}": REALM,
    "DELETE /access/domains/{realm}": REALM,
    "POST /access/domains/{realm}/login-test": REALM,
    "PUT /access/domains/{realm}/login-test": REALM,
    # Users and API tokens
    "GET /access/users": LOGGED_IN,
    "POST /access/users": MANAGE_USER,
    "GET /access/users/{userid}": READ_USER,
    "PUT /access/users/{userid}": USER_MODIFY,
    "DELETE /access/users/{userid}": MANAGE_USER,
    "GET /access/users/{userid}/tfa": READ_USER,
    "PUT /access/users/{userid}/unlock-tfa": USER_MODIFY,
    "GET /access/users/{userid}/token": READ_TOKENS,
    "GET /access/users/{userid}/token/{tokenid}": READ_TOKENS,
    "POST /access/users/{userid}/token/{tokenid}": OWN_OR_USER_MODIFY,
    "PUT /access/users/{userid}/token/{tokenid}": OWN_OR_USER_MODIFY,
    "DELETE /access/users/{userid}/token/{tokenid}": OWN_OR_USER_MODIFY,
    # Second factors
    "GET /access/tfa": LOGGED_IN,
    "GET /access/tfa/{userid}": READ_USER,
    "POST /access/tfa/{userid}": OWN_OR_USER_MODIFY_NO_TOKEN,
    "GET /access/tfa/{userid}/{id}": READ_USER,
    "PUT /access/tfa/{userid}/{id}": OWN_OR_USER_MODIFY_NO_TOKEN,
    "DELETE /access/tfa/{userid}/{id}": OWN_OR_USER_MODIFY_NO_TOKEN,
    # Groups, roles, rules, pools
    "GET /access/groups": LOGGED_IN,
    "POST /access/groups": GROUP,
    "GET /access/groups/{groupid}": needs("/access/groups", "Group.Allocate", "Sys.Audit"),
    "PUT /access/groups/{groupid}": GROUP,
    "DELETE /access/groups/{groupid}": GROUP,
    "GET /access/roles": LOGGED_IN,
    "POST /access/roles": ROLE,
    "GET /access/roles/{roleid}": LOGGED_IN,
    "PUT /access/roles/{roleid}": ROLE,
    "DELETE /access/roles/{roleid}": ROLE,
    "GET /access/acl": LOGGED_IN,
    "PUT /access/acl": needs("/vms/100", "Permissions.Modify"),
    "GET /cluster/pool-limits": needs("/pool/web", "Pool.Audit"),
    "PUT /cluster/pool-limits": needs("", "/pool/web:Pool.Allocate & /pool:Pool.Allocate"),
    "GET /pools": LOGGED_IN,
    "POST /pools": POOL,
    "PUT /pools": POOL,
    "DELETE /pools": POOL,
    "GET /pools/{poolid}": needs("/pool/web", "Pool.Audit"),
    "PUT /pools/{poolid}": POOL,
    "DELETE /pools/{poolid}": POOL,
    # 6.8, 6.9
    "GET /nodes": LOGGED_IN,
    "GET /nodes/{node}": LOGGED_IN,
    "GET /nodes/{node}/version": LOGGED_IN,
    "POST /nodes/{node}/termproxy": NODE_CONSOLE,  # another 'cmd' than a login: see the walk
    "POST /nodes/{node}/vncshell": NODE_CONSOLE,
    "GET /nodes/{node}/vncwebsocket": NODE_CONSOLE,  # the handler: the console's own ticket
    "GET /nodes/{node}/certificates": LOGGED_IN,
    "GET /nodes/{node}/certificates/info": LOGGED_IN,
    "GET /nodes/{node}/certificates/acme": LOGGED_IN,
    **{
        f"{method} /nodes/{{node}}/certificates/acme/certificate": NODE_MODIFY
        for method in ("POST", "PUT", "DELETE")
    },
    **{
        f"GET /cluster/acme{path}": LOGGED_IN
        for path in ("", "/account", "/challenge-schema", "/directories")
    },
    "GET /cluster/acme/tos": LOGGED_IN,  # the handler: other directories
    "GET /cluster/acme/meta": needs("/nodes", "Sys.Audit"),
    "POST /cluster/acme/account": ROOT,
    **{f"{method} /cluster/acme/account/{{name}}": ROOT for method in ("GET", "PUT", "DELETE")},
    **{f"{method} /cluster/acme/plugins": needs("/", "Sys.Modify") for method in ("GET", "POST")},
    **{
        f"{method} /cluster/acme/plugins/{{id}}": needs("/", "Sys.Modify")
        for method in ("GET", "PUT", "DELETE")
    },
    "POST /nodes/{node}/certificates/custom": NODE_MODIFY,
    "DELETE /nodes/{node}/certificates/custom": NODE_MODIFY,
    "GET /nodes/{node}/config": AUDIT,
    "PUT /nodes/{node}/config": needs("/", "Sys.Modify"),
    "GET /nodes/{node}/corosync": LOGGED_IN,
    "GET /nodes/{node}/corosync/links": NODE_AUDIT,
    "GET /nodes/{node}/corosync/qdevice": NODE_AUDIT,
    "GET /nodes/{node}/disks": LOGGED_IN,
    "GET /nodes/{node}/disks/list": needs("", "/:Sys.Audit", "/nodes/n1:Sys.Audit"),
    "GET /nodes/{node}/disks/smart": AUDIT,
    "GET /nodes/{node}/disks/zfs/{name}": AUDIT,
    "POST /nodes/{node}/disks/initgpt": needs("/", "Sys.Modify"),
    "PUT /nodes/{node}/disks/wipedisk": ROOT,
    **{
        call.format(f"/nodes/{{node}}/disks/{kind}"): needs("/", privilege)  # the handler: storage.cfg
        for kind in ("directory", "lvm", "lvmthin", "zfs")
        for call, privilege in (
            ("GET {}", "Sys.Audit"),
            ("POST {}", "Sys.Modify"),
            ("DELETE {}/{{name}}", "Sys.Modify"),
        )
    },
    **{
        f"GET /nodes/{{node}}/capabilities{path}": LOGGED_IN
        for path in ("", "/qemu", "/qemu/cpu", "/qemu/cpu-flags", "/qemu/machines")
    },
    "GET /nodes/{node}/capabilities/qemu/migration": NODE_AUDIT,
    "GET /nodes/{node}/scan": LOGGED_IN,
    **{
        f"GET /nodes/{{node}}/scan/{kind}": needs("/storage", "Datastore.Allocate")
        for kind in ("cifs", "iscsi", "lvm", "lvmthin", "nfs", "pbs", "zfs")
    },
    "GET /nodes/{node}/dns": NODE_AUDIT,
    "GET /nodes/{node}/doctor": NODE_AUDIT,
    "PUT /nodes/{node}/dns": NODE_MODIFY,
    "GET /nodes/{node}/hosts": needs("/nodes/n1", "Sys.Audit", "/:Sys.Audit"),
    "POST /nodes/{node}/hosts": NODE_MODIFY,
    "GET /nodes/{node}/metrics": AUDIT,
    "GET /nodes/{node}/apt": LOGGED_IN,
    "GET /nodes/{node}/apt/update": NODE_MODIFY,
    "POST /nodes/{node}/apt/update": NODE_MODIFY,
    "POST /nodes/{node}/apt/upgrade": needs("/nodes/n1", "Sys.Modify & Sys.PowerMgmt"),
    "GET /nodes/{node}/drain": NODE_AUDIT,
    "POST /nodes/{node}/recover": needs("/", "Sys.Console & Sys.Modify & Sys.PowerMgmt"),
    "POST /cluster/balance": PLANNED_WORK,
    "POST /nodes/{node}/drain": PLANNED_WORK,
    "DELETE /nodes/{node}/drain": PLANNED_WORK,
    "GET /cluster/shutdown": AUDIT,
    "POST /cluster/shutdown": needs("/", "Sys.PowerMgmt"),
    "DELETE /cluster/shutdown": needs("/", "Sys.PowerMgmt"),
    "GET /cluster/networks": LOGGED_IN,
    "GET /cluster/networks/{name}": needs("/sdn/zones/{name}/{name}", "SDN.Audit", "SDN.Allocate", "SDN.Use"),
    "POST /cluster/networks": needs("/sdn", "SDN.Allocate"),
    "PUT /cluster/networks/{name}": needs("/sdn", "SDN.Allocate"),
    "DELETE /cluster/networks/{name}": needs("/sdn", "SDN.Allocate"),
    "GET /cluster/upgrade": AUDIT,
    "POST /cluster/upgrade/plan": needs("/", "Sys.Modify"),
    "POST /cluster/upgrade": PLANNED_WORK,
    "POST /cluster/upgrade/pause": PLANNED_WORK,
    "POST /cluster/upgrade/resume": PLANNED_WORK,
    "POST /cluster/upgrade/accept": PLANNED_WORK,
    "POST /cluster/upgrade/skip": PLANNED_WORK,
    "POST /cluster/upgrade/abort": PLANNED_WORK,
    "GET /nodes/{node}/apt/changelog": NODE_MODIFY,
    "GET /nodes/{node}/apt/versions": NODE_AUDIT,
    "GET /nodes/{node}/apt/repositories": NODE_AUDIT,
    "GET /nodes/{node}/journal": NODE_SYSLOG,
    "GET /nodes/{node}/journal-entries": NODE_SYSLOG,
    "GET /nodes/{node}/subscription": LOGGED_IN,
    "GET /nodes/{node}/network": LOGGED_IN,  # the handler: bridges
    "POST /nodes/{node}/network": NODE_MODIFY,
    "PUT /nodes/{node}/network": NODE_MODIFY,
    "GET /nodes/{node}/management-bridge": NODE_MODIFY,
    "POST /nodes/{node}/management-bridge": NODE_MODIFY,
    "GET /nodes/{node}/network-confirm": NODE_MODIFY,
    "POST /nodes/{node}/network-confirm": NODE_MODIFY,
    "DELETE /nodes/{node}/network": NODE_MODIFY,
    "GET /nodes/{node}/network/{iface}": NODE_AUDIT,
    "PUT /nodes/{node}/network/{iface}": NODE_MODIFY,
    "DELETE /nodes/{node}/network/{iface}": NODE_MODIFY,
    "GET /nodes/{node}/report": NODE_AUDIT,
    "GET /nodes/{node}/rrd": NODE_AUDIT,
    "GET /nodes/{node}/rrddata": NODE_AUDIT,
    "GET /nodes/{node}/qemu/{vmid}/rrd": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/qemu/{vmid}/rrddata": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/lxc/{vmid}/rrd": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/lxc/{vmid}/rrddata": needs("/vms/100", "VM.Audit"),
    "GET /nodes/{node}/storage/{storage}/rrd": needs(
        "/storage/local", "Datastore.Audit", "Datastore.AllocateSpace"
    ),
    "GET /nodes/{node}/storage/{storage}/rrddata": needs(
        "/storage/local", "Datastore.Audit", "Datastore.AllocateSpace"
    ),
    "POST /nodes/{node}/startall": needs("/", "VM.PowerMgmt"),  # or on each guest that is named
    "POST /nodes/{node}/stopall": needs("/", "VM.PowerMgmt"),
    "POST /nodes/{node}/suspendall": needs("/", "VM.PowerMgmt"),
    "POST /cluster/bulk-action/guest/start": needs("/", "VM.PowerMgmt"),
    "POST /cluster/bulk-action/guest/shutdown": needs("/", "VM.PowerMgmt"),
    "POST /cluster/bulk-action/guest/suspend": needs("/", "VM.PowerMgmt"),
    "POST /cluster/bulk-action/guest/migrate": needs("/", "VM.Migrate"),
    "GET /cluster/bulk-action": LOGGED_IN,
    "GET /cluster/bulk-action/guest": LOGGED_IN,
    "GET /cluster/metrics": LOGGED_IN,
    "GET /cluster/sdn": LOGGED_IN,
    "GET /cluster/sdn/vnets": LOGGED_IN,
    **dict.fromkeys(
        (
            "PUT /cluster/sdn",
            "POST /cluster/sdn/rollback",
            "POST /cluster/sdn/lock",
            "DELETE /cluster/sdn/lock",
        ),
        needs("/sdn", "SDN.Allocate"),
    ),
    "GET /cluster/sdn/dry-run": needs("/nodes/n1", "Sys.Audit"),
    "POST /cluster/sdn/zones": needs("/sdn/zones", "SDN.Allocate"),
    **{
        f"{method} /cluster/sdn/zones/{{zone}}": needs("/sdn/zones/zone1", "SDN.Allocate")
        for method in ("GET", "PUT", "DELETE")
    },
    "POST /cluster/sdn/vnets": needs("/sdn/zones/zone1", "SDN.Allocate"),
    **{
        f"{method} /cluster/sdn/vnets/{{vnet}}/ips": needs("/sdn/zones/zone1/vnet1", "SDN.Allocate")
        for method in ("POST", "PUT", "DELETE")
    },
    # The handler looks up the VNet's zone
    **{
        f"{method} /cluster/sdn/vnets/{{vnet}}{path}": LOGGED_IN
        for methods, paths in (
            ("GET PUT DELETE", ("", "/subnets/{subnet}", "/firewall/rules/{pos}")),
            ("GET POST", ("/subnets", "/firewall/rules")),
            ("GET PUT", ("/firewall/options",)),
            ("GET", ("/firewall",)),
        )
        for method in methods.split()
        for path in paths
    },
    "GET /cluster/sdn/ipams": LOGGED_IN,
    "GET /cluster/sdn/ipams/{ipam}": needs("/sdn/ipams/pve", "SDN.Allocate"),
    "GET /cluster/sdn/ipams/{ipam}/status": LOGGED_IN,
    "GET /nodes/{node}/sdn/vnets/{vnet}": LOGGED_IN,
    **{
        f"GET /nodes/{{node}}/sdn/zones/{{zone}}{path}": needs("/sdn/zones/zone1", "SDN.Audit")
        for path in ("", "/content", "/bridges")
    },
    "GET /cluster/sdn/zones": LOGGED_IN,
    "GET /nodes/{node}/sdn": LOGGED_IN,
    "GET /nodes/{node}/sdn/zones": LOGGED_IN,
    "GET /cluster/jobs/realm-sync": AUDIT,
    "GET /cluster/jobs/realm-sync/{id}": AUDIT,
    "POST /cluster/jobs/realm-sync/{id}": needs("/access/groups", "User.Modify"),
    "PUT /cluster/jobs/realm-sync/{id}": needs("/access/groups", "User.Modify"),
    "DELETE /cluster/jobs/realm-sync/{id}": needs("/", "Sys.Modify"),
    "POST /access/domains/{realm}/sync": needs(
        "", "/access/realm/corp:Realm.AllocateUser & /access/groups:User.Modify"
    ),
    "GET /cluster/metrics/export": AUDIT,
    "GET /cluster/metrics/server": AUDIT,
    "GET /cluster/metrics/server/{id}": AUDIT,
    "POST /cluster/metrics/server/{id}": needs("/", "Sys.Modify"),
    "PUT /cluster/metrics/server/{id}": needs("/", "Sys.Modify"),
    "DELETE /cluster/metrics/server/{id}": needs("/", "Sys.Modify"),
    "GET /nodes/{node}/netstat": needs("/nodes/n1", "Sys.Audit"),
    **{
        f"{method} {base}/firewall/{path}": needs(acl, read if method == "GET" else change)
        for base, acl, read, change, paths in (
            ("/cluster", "/", "Sys.Audit", "Sys.Modify", _FW_RULES | _FW_NAMES | _FW_GROUPS | _FW_TRIAL),
            ("/nodes/{node}", "/nodes/n1", "Sys.Audit", "Sys.Modify", _FW_RULES | _FW_RUNTIME | _FW_TRIAL),
            *(
                (base, "/vms/100", "VM.Audit", "VM.Config.Network", _FW_RULES | _FW_NAMES | _FW_RUNTIME)
                for base in _FW_GUESTS
            ),
        )
        for path, methods in paths.items()
        for method in methods.split()
    },
    **{f"GET {base}/firewall": LOGGED_IN for base in ("/cluster", "/nodes/{node}", *_FW_GUESTS)},
    **{f"GET {base}/firewall/log": needs("/vms/100", "VM.Console") for base in _FW_GUESTS},
    "GET /nodes/{node}/firewall/log": NODE_SYSLOG,
    "GET /cluster/firewall/groups": LOGGED_IN,
    "GET /cluster/firewall/macros": LOGGED_IN,
    "GET /cluster/mapping": LOGGED_IN,
    **{
        name: expected
        for kind in _MAPPINGS
        for name, expected in {
            f"GET /cluster/mapping/{kind}": LOGGED_IN,
            f"POST /cluster/mapping/{kind}": needs(f"/mapping/{kind}", "Mapping.Modify"),
            f"GET /cluster/mapping/{kind}/{{id}}": needs(
                f"/mapping/{kind}/{{id}}", "Mapping.Audit", "Mapping.Modify", "Mapping.Use"
            ),
            f"PUT /cluster/mapping/{kind}/{{id}}": needs(f"/mapping/{kind}/{{id}}", "Mapping.Modify"),
            f"DELETE /cluster/mapping/{kind}/{{id}}": needs(f"/mapping/{kind}", "Mapping.Modify"),
        }.items()
    },
    "GET /nodes/{node}/hardware": LOGGED_IN,
    "GET /nodes/{node}/hardware/pci": needs("/", "Sys.Audit", "Sys.Modify"),
    "GET /nodes/{node}/hardware/pci/{pci-id-or-mapping}": LOGGED_IN,
    "GET /nodes/{node}/hardware/pci/{pci-id-or-mapping}/mdev": needs("/", "Sys.Audit", "Sys.Modify"),
    "GET /nodes/{node}/hardware/usb": needs("/", "Sys.Modify"),
    "GET /cluster/notifications": LOGGED_IN,
    "GET /cluster/notifications/endpoints": LOGGED_IN,
    **{
        operation.replace("TYPE", f"/cluster/notifications/endpoints/{kind}"): expected
        for kind in ("gotify", "ntfy", "sendmail", "smtp", "webhook")
        for operation, expected in {
            "GET TYPE": NOTIFY_READ,
            "POST TYPE": NOTIFY_ENDPOINT,
            "GET TYPE/{name}": NOTIFY_READ,
            "PUT TYPE/{name}": NOTIFY_ENDPOINT,
            "DELETE TYPE/{name}": NOTIFY_MODIFY,
        }.items()
    },
    "GET /cluster/notifications/matcher-field-values": NOTIFY_READ,
    "GET /cluster/notifications/matcher-fields": NOTIFY_READ,
    "GET /cluster/notifications/matchers": NOTIFY_USE,
    "POST /cluster/notifications/matchers": NOTIFY_MODIFY,
    "GET /cluster/notifications/matchers/{name}": NOTIFY_READ,
    "PUT /cluster/notifications/matchers/{name}": NOTIFY_MODIFY,
    "DELETE /cluster/notifications/matchers/{name}": NOTIFY_MODIFY,
    "GET /cluster/notifications/targets": NOTIFY_USE,
    "POST /cluster/notifications/targets/{name}/test": NOTIFY_USE,
    "GET /nodes/{node}/services": NODE_AUDIT,
    "GET /nodes/{node}/services/{service}": NODE_AUDIT,
    "GET /nodes/{node}/services/{service}/state": NODE_AUDIT,
    "POST /nodes/{node}/services/{service}/reload": NODE_MODIFY,
    "POST /nodes/{node}/services/{service}/restart": NODE_MODIFY,
    "POST /nodes/{node}/services/{service}/start": NODE_MODIFY,
    "POST /nodes/{node}/services/{service}/stop": NODE_MODIFY,
    "GET /nodes/{node}/status": NODE_AUDIT,
    "POST /nodes/{node}/status": needs("/nodes/n1", "Sys.PowerMgmt"),
    "GET /nodes/{node}/syslog": NODE_SYSLOG,
    "GET /nodes/{node}/time": NODE_AUDIT,
    "POST /nodes/{node}/wakeonlan": needs("/nodes/n1", "Sys.PowerMgmt"),
    "PUT /nodes/{node}/time": NODE_MODIFY,
    "GET /nodes/{node}/tasks": LOGGED_IN,
    "GET /nodes/{node}/tasks/{upid}": LOGGED_IN,
    "GET /nodes/{node}/tasks/{upid}/log": LOGGED_IN,  # the handler: its user, or Sys.Audit
    "GET /nodes/{node}/tasks/{upid}/status": LOGGED_IN,
    "DELETE /nodes/{node}/tasks/{upid}": LOGGED_IN,  # the handler: its user, or Sys.Modify
}
