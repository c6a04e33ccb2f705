"""Names a recorded operation in words, for the entries that have changed no file. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from quorate.confighistory.edits import printable
from quorate.confighistory.sentences import GUEST_NOUNS

HOST_SETTINGS: Final = ("network", "dns", "hosts", "time", "management-bridge")
"""Below ``/nodes/NODE``, the operations that change a node's configuration outside /etc/pve."""

_GUEST_OPERATION: Final = re.compile(r"(\w+) /nodes/[^/]+/(qemu|lxc)/([0-9]+)/?(.*)")
_TASK: Final = re.compile(r"task (qm|vz|ha)?(\S+) ([0-9]+)")
_COMMAND: Final = re.compile(r"command (.+) ([0-9]+)")
_TASK_NOUNS: Final = {"qm": "VM", "vz": "container"}
_VERBS: Final = {
    "shutdown": "shut down",
    "dump": "back up",
    "igrate": "migrate",  # of the task type qmigrate
    "rollback": "roll back",
    "snapshot": "take a snapshot of",
    "restoretest": "test a restore of",
    "siteprotect": "begin sending",
    "sitetakeover": "take over",
    "siterehearsal": "rehearse a takeover of",
    "remote_migrate": "send to another cluster",
    "sitepoints": "delete the recovery points of",
    "verifybackup": "verify a backup of",
    "vncproxy": "open the console of",
    "termproxy": "open the console of",
    "console": "open the console of",
    "terminal": "open the console of",
    "enter": "open a shell in",
    "exec": "run a command in",
    "agent": "use the guest agent of",
    "monitor": "use the monitor of",
    "sendkey": "send a key to",
    "resize": "resize a disk of",
    "move_disk": "move a disk of",
    "move_volume": "move a volume of",
    "template": "make a template of",
    "cloudinit": "regenerate the cloud-init drive of",
    "config": "change the options of",
    "firewall": "change the firewall of",
    **{verb: verb for verb in ("start", "stop", "reboot", "reset", "suspend", "resume", "unlock")},
    **{verb: verb for verb in ("create", "clone", "restore", "migrate", "destroy")},
}
_NODE: Final = "/nodes/(?P<node>[^/]+)"
_STORAGE: Final = f"{_NODE}/storage/(?P<storage>[^/]+)"
_OTHERS: Final = tuple(
    (re.compile(pattern), phrase)
    for pattern, phrase in (
        (f"POST {_NODE}/vzdump|task vzdump", "back up {guests}"),
        (f"POST {_NODE}/vzdump/verify", "verify the backup {volume}"),
        (f"POST {_NODE}/vzdump/restore-test", "test a restore of {volume}"),
        (f"POST {_NODE}/qemu", "create VM {vmid}"),
        (f"POST {_NODE}/lxc", "create container {vmid}"),
        (f"POST {_NODE}/startall|task startall", "start {guests}"),
        (f"POST {_NODE}/stopall|task stopall", "shut down {guests}"),
        (f"POST {_NODE}/migrateall", "migrate {guests} to {target}"),
        (f"POST {_NODE}/(termproxy|vncshell)", "open a shell on node {node}"),
        (f"POST {_NODE}/status", "{command} node {node}"),
        (f"POST {_NODE}/drain", "drain node {node}"),
        (f"DELETE {_NODE}/drain", "end the drain of node {node}"),
        (f"POST {_NODE}/services/(?P<name>[^/]+)/(?P<verb>\\w+)", "{verb} service {name} on node {node}"),
        (f"POST {_NODE}/apt/update", "refresh the package lists of node {node}"),
        (f"POST {_NODE}/apt/upgrade", "install updates on node {node}"),
        (f"DELETE {_NODE}/tasks/.*", "stop a task on node {node}"),
        (f"POST {_NODE}/replication/(?P<name>[^/]+)/schedule_now", "run replication job {name}"),
        (f"POST {_STORAGE}/(upload|download-url)", "add {filename} to storage {storage}"),
        (f"DELETE {_STORAGE}/content/(?P<name>.*)", "delete {name} from storage {storage}"),
        (f"DELETE {_STORAGE}/prunebackups", "prune the backups on storage {storage}"),
        (f"POST {_NODE}/network", "add network interface {iface} to node {node} (pending)"),
        (
            f"PUT {_NODE}/network/(?P<name>.*)",
            "change network interface {name} of node {node} (pending): {all}",
        ),
        (f"DELETE {_NODE}/network/(?P<name>.*)", "remove network interface {name} of node {node} (pending)"),
        (f"PUT {_NODE}/network", "apply the network changes of node {node}"),
        (f"DELETE {_NODE}/network", "discard the network changes of node {node}"),
        (f"POST {_NODE}/network-confirm", "confirm the network changes of node {node}"),
        (f"PUT {_NODE}/dns", "set the DNS settings of node {node}: {all}"),
        (f"POST {_NODE}/hosts", "change /etc/hosts of node {node}"),
        (f"PUT {_NODE}/time", "set the time zone of node {node} to {timezone}"),
        ("POST /cluster/ha/resources/(?P<name>[^/]+)/(?P<verb>\\w+)", "{verb} HA resource {name}"),
        ("POST /cluster/bulk-action/guest/(?P<verb>\\w+)", "{verb} {guests}"),
        ("POST /cluster/sites/(?P<verb>invite|join)", "{verb} site {name}"),
        ("PUT /cluster/sites/peers/(?P<name>[^/]+)", "change site {name}"),
        ("DELETE /cluster/sites/peers/(?P<name>[^/]+)", "remove site {name}"),
        ("POST /cluster/sites/protect", "send {guests} to site {site}"),
        ("POST /cluster/sites/unprotect", "stop sending {guests} to another site"),
        ("POST /cluster/sites/takeover", "take over {guests} from another site"),
        ("POST /cluster/sites/incoming", "accept guest {vmid} from another cluster"),
        ("(PUT|DELETE) /cluster/sites/incoming/(?P<vmid>[0-9]+)", "finish the arrival of guest {vmid}"),
        ("POST /cluster/sites/resign", "give {guests} up to another site"),
        (f"POST {_NODE}/sites/rehearse", "rehearse a takeover of {guests}"),
        (f"POST {_NODE}/sites/drop-points", "delete the recovery points of {guests}"),
        ("POST /cluster/health/refresh", "check the cluster's health"),
        ("POST /cluster/history/revert", "revert change {change}"),
        ("POST /cluster/history/erase", "erase the history of {path}"),
    )
)


def is_host_setting(operation: str) -> bool:
    return re.fullmatch(f"\\w+ {_NODE}/({'|'.join(HOST_SETTINGS)})([/-].*)?", operation) is not None


def action_sentence(operation: str, parameters: Mapping[str, str]) -> str:
    """Return the request in the imperative, since it may have failed; or else the operation itself."""
    return printable(_of_guest(operation) or _other(operation, parameters) or operation)


def _of_guest(operation: str) -> str | None:
    if match := _GUEST_OPERATION.fullmatch(operation):
        method, kind, vmid, rest = match.groups()
        guest, (word, *more) = f"{GUEST_NOUNS[kind]} {vmid}", rest.removeprefix("status/").split("/")
        if word == "snapshot" and more:
            verb = {"DELETE": "remove", "PUT": "change", "POST": "roll back to"}.get(method)
            return verb and f"{verb} snapshot {more[0]} of {guest}"
        word = word or "destroy"
    elif match := _TASK.fullmatch(operation):
        guest, word = f"{_TASK_NOUNS.get(match[1], 'guest')} {match[3]}", match[2]
        guest = f"guest {match[3]}" if word == "dump" else guest
    elif match := _COMMAND.fullmatch(operation):
        guest, word = f"guest {match[2]}", match[1]
    else:
        return None
    return f"{_VERBS[word]} {guest}" if word in _VERBS else None


def _other(operation: str, parameters: Mapping[str, str]) -> str | None:
    for pattern, phrase in _OTHERS:
        if match := pattern.fullmatch(operation):
            guests = parameters.get("vmid") or parameters.get("vms") or parameters.get("vmids")
            values = {
                "filename": "a file",
                **parameters,
                **match.groupdict(),
                "guests": f"guest{'s' * (not guests.isdecimal())} {guests}" if guests else "guests",
                "all": ", ".join(f"{key} {value}" for key, value in parameters.items() if key != "digest"),
            }
            try:
                return phrase.format_map(values)
            except KeyError:  # an invalid request, or its parameters were erased
                return None
    return None
