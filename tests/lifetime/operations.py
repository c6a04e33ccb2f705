"""What an admin does to a guest: for each operation its arguments, its command and its effect. No I/O."""

from collections.abc import Callable
from dataclasses import dataclass

from tests.lifetime.model import Guest
from tests.lifetime.node_agent import is_vm
from tests.lifetime.view import sid_of

SHARED = ("shared", "ceph")
ALIASED = ("dir", "zfs", "ceph")
"""The storages that have a second one, ``alias-NAME``, on the same place."""
ROM = "/usr/share/qemu/halt.rom"
"""QEMU finds it by its name. With a path in ``args``, a VM would not be confined."""
TEMPLATE = "local:vztmpl/busybox.tar.zst"
SCHEDULES = {"manual": "yearly", "often": "*:*:0/30", "seldom": "*/3"}
MAX_GUESTS = 5
NETWORKS = ("red", "blue")
LAST_BACKUP = {
    "shared": "$(ls /mnt/shared/dump/vzdump-*-$id-*.zst | tail -1)",
    "repo": "$(pvesm list repo --vmid $id | awk 'END {print $1}')",
}
"""By the storage for backups."""
BIOS = "--args '-bios halt.rom'"
_VM = f"--kvm 0 --memory 32 --vga none --scsihw virtio-scsi-pci --startup down=1 {BIOS}"


@dataclass(frozen=True)
class Operation:
    weight: float
    """How often it is chosen; 0 for repairs, which `admin` makes when due, and for scripted steps."""
    choices: Callable
    """(world, seen) -> the argument lists that make sense now."""
    command: Callable
    """(seen, *args) -> a script for the guest's node, where ``$g`` is qm or pct and ``$id`` the guest."""
    effect: Callable = lambda world, seen, sure, *args: None
    """Changes the model. ``seen`` is the guest before the command, ``sure`` whether that succeeded."""
    may: str = ""
    """What it may do: "stop" the guest, remove "unused" disks or "snapshots", leave a "lock" if it fails."""
    is_task: bool = False
    """Whether it is worth interrupting."""
    is_at_standby: bool = False
    """Its command runs on the node of the guest's standby."""


def places(world, vmid):
    """Return the storages for a guest's disk, each with a format if that is not the default."""
    other = "dir/qcow2" if is_vm(vmid) else "btrfs/subvol"
    return [*storages_for(world, vmid), *[other] * 2 * (other.partition("/")[0] in world.storages)]


def storages_for(world, vmid):
    """A container on Ceph needs a kernel with RBD."""
    return [storage for storage in world.storages if is_vm(vmid) or storage != "ceph"]


def _new_disk(vmid, place):
    storage, _, form = place.partition("/")
    if is_vm(vmid):
        return f"{storage}:0.0078125" + (f",format={form}" if form else "")
    return f"{storage}:{0 if form else 0.03125}"


def _create(seen, _node, place):
    disk = _new_disk(seen.vmid, place)
    if seen.is_vm:
        return f"qm create $id {_VM} --scsi0 {disk}"
    return f"pct create $id {TEMPLATE} --unprivileged 1 --rootfs {disk}"


def _created(world, seen, _sure, *_):
    world.guests[seen.vmid] = Guest([{"scsi0" if seen.is_vm else "rootfs": ()}])


def _extra_keys(seen, *, used):
    keys = ["scsi1", "scsi2"] if seen.is_vm else [] if seen.process else ["mp0"]
    return [key for key in keys if (key in seen.disks) == used]


def _set_disk(seen, key, volume):
    return f"$g set $id --{key} {volume}" + ("" if seen.is_vm else f",mp=/{key},backup=1")


def _can_replicate(seen, place):
    """A container's volumes must all go by snapshots, or all by blocks."""
    methods = {each.startswith(("dir", "thin")) for each in (place, *seen.disks.values())}
    return not place.startswith(SHARED) and (seen.is_vm or len(methods) == 1)


def _suits_job(seen, place):
    return not seen.job or _can_replicate(seen, place)


def _attachable(world, seen):
    fitting = fitting_places(world, seen)
    unused = [
        key
        for key, volume in seen.unused.items()
        if volume.partition(":")[0] in fitting and volume not in world.partial
    ]
    return [(key, each) for key in _extra_keys(seen, used=False) for each in unused]


def fitting_places(world, seen):
    """A guest with both shared and replicated disks has no single state after a failover."""
    is_shared = any(volume.startswith(SHARED) for volume in seen.disks.values())
    return [
        place
        for place in places(world, seen.vmid)
        if (place in SHARED) == is_shared and _suits_job(seen, place)
    ]


def _added(world, seen, sure, key, _place):
    guest = world.guests[seen.vmid]
    guest.loose.add(())
    guest.change([{**state, key: ()} for state in guest.states], sure=sure)


def _attached(world, seen, sure, key, _unused):
    guest = world.guests[seen.vmid]
    guest.change([{**state, key: disk} for state in guest.states for disk in guest.loose], sure=sure)


def _detached(world, seen, sure, key):
    guest = world.guests[seen.vmid]
    guest.release()
    guest.at_risk.clear()
    guest.change([{k: disk for k, disk in state.items() if k != key} for state in guest.states], sure=sure)


def _moves(world, seen):
    return [
        (key, place)
        for key, volume in seen.disks.items()
        for place in fitting_places(world, seen)
        if not (seen.snapshots if seen.is_vm else seen.process)
        and not volume.startswith(place.partition("/")[0])
    ]


def _move(seen, key, place):
    storage, _, form = place.partition("/")
    command = f"qm disk move --format {form or 'raw'}" if seen.is_vm else "pct move-volume"
    return f"{command} $id {key} {storage} --delete {int(not seen.snapshots)}"


def _snapshots(_world, seen):
    is_raw = any(
        each.startswith(("dir:", "shared:")) and each.endswith("raw") for each in seen.disks.values()
    )
    kinds = ["disks", "disks", *["ram"] * (seen.is_vm and bool(seen.process))]
    return [
        (name, kind) for name in ("s1", "s2") for kind in kinds if name not in seen.snapshots and not is_raw
    ]


def _snapshotted(world, seen, _sure, name, _kind):
    guest = world.guests[seen.vmid]
    guest.snapshots[name] = guest.states


def _rolled_back(world, seen, sure, name):
    guest = world.guests[seen.vmid]
    guest.replace(guest.snapshots[name], sure=sure, torn=world.view.guests[seen.vmid].lock == "rollback")


def _clones(world, seen):
    if len(world.guests) >= MAX_GUESTS or (seen.process and not seen.is_vm):
        return []
    return [(world.free_id(vm=seen.is_vm), storage) for storage in storages_for(world, seen.vmid)]


def _cloned(world, seen, _sure, new, _storage):
    world.guests[new] = Guest(world.guests[seen.vmid].states)


def _destroyed(world, seen, sure):
    world.doomed.add(seen.vmid)
    if seen.job and (seen.job["target"] in (world.down, *world.full) or not sure):
        world.purged.add(seen.vmid)


def _backups(_world, seen):
    modes = ["snapshot", "suspend", *["stop"] * (not seen.requested and not (seen.is_vm and seen.process))]
    return [(mode, target) for mode in modes for target in LAST_BACKUP]


def _back_up(_seen, mode, target="shared"):
    return f"vzdump $id --storage {target} --mode {mode} --compress zstd --prune-backups keep-last=1"


def _backed_up(world, seen, sure, _mode, target="shared"):
    earlier = [] if sure else world.backups.get((seen.vmid, target), [])
    world.backups[seen.vmid, target] = world.guests[seen.vmid].states + earlier


def _saved_on(world, seen):
    return [target for target in LAST_BACKUP if (seen.vmid, target) in world.backups]


def _restore(seen, storage, target="shared"):
    archive = LAST_BACKUP[target]
    command = f"qmrestore {archive} $id" if seen.is_vm else f"pct restore $id {archive}"
    return f"{command} --force 1 --storage {storage}"


def _restored(world, seen, sure, _storage, target="shared"):
    world.guests[seen.vmid].replace(world.backups[seen.vmid, target], sure=sure)


def _recoveries(world, seen):
    if seen.process or seen.job or seen.requested or world.down or world.full:
        return []
    return [(storage, target) for storage in storages_for(world, seen.vmid) for target in LAST_BACKUP]


def _recover(seen, storage, target):
    """A disaster recovery that leaves the guest missing breaks rule 2."""
    return (
        f"{_back_up(seen, 'stop', target)} --cluster-config 1 && $g destroy $id"
        f" && pvesm restore-cluster {target} --cluster lab --vmid $id --unconfirmed 1"
        f" --target-storage {storage} --surviving-disks ignore"
    )


def _recovered(world, seen, sure, storage, target):
    _backed_up(world, seen, sure, "stop", target)
    _restored(world, seen, sure, storage, target)


def _others(world, seen):
    return [(node,) for node in world.view.online if node != seen.node]


def _migrate(seen, node):
    if seen.requested not in ("", "ignored"):
        return f"ha-manager migrate {sid_of(seen.vmid)} {node} --wait"
    options = "--online --with-local-disks" if seen.is_vm else "--restart"
    return f"$g migrate $id {node} {options if seen.process else ''}"


def _restart_targets(world, seen):
    is_possible = seen.is_vm and seen.process == "running" and seen.requested in ("", "ignored")
    return _others(world, seen) if is_possible else []


def _migrate_by_restart(_seen, node):
    """The VMs ignore a shutdown request, so this ends QEMU in their place."""
    obey = "case $line in *'shutdown VM'*) sleep 1; pkill -F /run/qemu-server/$id.pid;; esac"
    return (
        f"set -o pipefail; qm migrate $id {node} --restart --timeout 60 2>&1"
        f' | while read -r line; do echo "$line"; {obey}; done'
    )


def _new_jobs(world, seen):
    if seen.job or not all(_can_replicate(seen, volume) for volume in seen.disks.values()):
        return []
    periodic = "seldom" if "zfs" in world.storages else "often"  # an emulated node needs 30 s for a run
    return [(*node, schedule) for node in _others(world, seen) for schedule in (*["manual"] * 3, periodic)]


def _request(seen, state):
    """The VMs ignore a shutdown request, for which HA would keep waiting."""
    stop = "qm stop $id; " * bool(
        seen.is_vm
        and seen.process
        and state in ("stopped", "disabled")
        and seen.service.get("state") == "started"
    )
    return f"{stop}ha-manager set {sid_of(seen.vmid)} --state {state}"


def _lose_config(seen):
    path = f"/etc/pve/nodes/{seen.node}/{'qemu-server' if seen.is_vm else 'lxc'}/$id.conf"
    return f"rm {path} && pvecm history restore {path}"


def _lose_disk(seen, key):
    """A running guest still has its deleted file open, so the promotion has to be forced."""
    volume = seen.disks.get(key) or ""
    delete = "btrfs subvolume delete ${path%/disk.raw}*" if volume.startswith("btrfs:") else "rm $path"
    return f"path=$(pvesm path {volume}); {delete} && pvesr promote $id --force {int(bool(seen.process))}"


def _promoted(world, seen, sure, _key):
    """The former node owes no writes: its disk is gone."""
    if sure:
        guest = world.guests[seen.vmid]
        guest.fail_over(seen.node, seen.replicas[seen.job["target"]]["time"])
        guest.at_risk.clear()


def _undoable_disks(_world, seen):
    return [(key,) for key in _extra_keys(seen, used=True) if not seen.process]


def _detach_undone(world, seen, _sure, key):
    """Another site may have got the state in between."""
    guest = world.guests[seen.vmid]
    guest.note_moments([{k: disk for k, disk in state.items() if k != key} for state in guest.states])


def _undo_detach(_seen, key):
    newest = """python3 -c 'import json; print(json.load(open(0))["changes"][0]["id"])'"""
    change = f"$(pvecm history --guest $id --output-format json | {newest})"
    return f"$g set $id --delete {key} && pvecm history revert {change}"


def _when(condition):
    return lambda world, seen: [()] * bool(condition(seen))


def _script(text):
    return lambda seen, *args: text.format(*args, sid=sid_of(seen.vmid))


def _limit(_seen, room):
    """Give the guest a pool of its own. A full one is over its limits, and refuses more disk space."""
    limits = "--guests=0 --memory 0 --disk 0" if room == "full" else "--guests 1 --memory 512 --disk 4"
    return (
        "grep -q ^pool:p$id: /etc/pve/user.cfg || pveum pool add p$id;"
        " pveum pool set-limits p$id --delete guests,memory,disk;"
        " grep -q ^pool:p$id::$id: /etc/pve/user.cfg || pveum pool modify p$id --vms $id;"
        f" pveum pool set-limits p$id {limits}"
    )


def _limited(world, seen, _sure, room):
    (world.limited.add if room == "full" else world.limited.discard)(seen.vmid)


def _networks(world, seen):
    """User-Mode Linux has no NAT. The VMs ignore a request to unplug a NIC, and a new one has another MAC."""
    is_possible = "thin" not in world.storages and not (seen.is_vm and seen.process and seen.networks)
    return [(name,) for name in (*NETWORKS, *["none"] * bool(seen.networks))] * is_possible


def _connect(seen, network):
    if network == "none":
        return "$g set $id --delete net0"
    return (
        f"pvecm network status {network} >/dev/null 2>&1 || pvecm network create {network};"
        f" $g set $id --net0 {'virtio' if seen.is_vm else 'name=eth0'},bridge={network}"
    )


def _forward(seen):
    return f"pvecm network set {seen.networks[0]} --forwards tcp:8$id:$id:80"


def _usable_snapshots(_world, seen):
    return [(name,) for name, values in seen.snapshots.items() if "snapstate" not in values]


_NEVER = _when(lambda seen: False)
OPERATIONS = {
    "create": Operation(0, _NEVER, _create, _created, is_task=True),
    "start": Operation(25, _when(lambda seen: not seen.process), _script("$g start $id")),
    "stop": Operation(3, _when(lambda seen: seen.process), _script("$g stop $id"), may="stop"),
    "pause": Operation(1, _when(lambda seen: seen.is_vm and seen.process), _script("qm suspend $id")),
    "resume": Operation(12, _when(lambda seen: seen.process == "paused"), _script("qm resume $id")),
    "snapshot": Operation(
        8,
        _snapshots,
        lambda seen, name, kind: f"$g snapshot $id {name}" + " --vmstate 1" * (kind == "ram"),
        _snapshotted,
        is_task=True,
    ),
    "rollback": Operation(
        8, _usable_snapshots, _script("$g rollback $id {}"), _rolled_back, "stop unused lock", is_task=True
    ),
    "delsnapshot": Operation(
        3,
        lambda world, seen: [(name,) for name in seen.snapshots],
        _script("$g delsnapshot $id {}"),
        may="snapshots lock",
        is_task=True,
    ),
    "add": Operation(
        2,
        lambda world, seen: [
            (key, place) for key in _extra_keys(seen, used=False) for place in fitting_places(world, seen)
        ],
        lambda seen, key, place: _set_disk(seen, key, _new_disk(seen.vmid, place)),
        _added,
    ),
    "resize": Operation(
        2,
        lambda world, seen: [(key,) for key, volume in seen.disks.items() if not volume.endswith("subvol")],
        _script("$g resize $id {} +4M"),
    ),
    "move": Operation(
        3, _moves, _move, lambda world, seen, *_: world.guests[seen.vmid].release(), is_task=True
    ),
    "detach": Operation(
        2,
        lambda world, seen: [(key,) for key in _extra_keys(seen, used=True)],
        _script("$g set $id --delete {}"),
        _detached,
    ),
    "attach": Operation(
        3,
        _attachable,
        lambda seen, key, unused: _set_disk(seen, key, seen.unused.get(unused)),
        _attached,
        "unused",
    ),
    "drop": Operation(
        1,
        lambda world, seen: [(key,) for key in seen.unused],
        _script("$g set $id --delete {}"),
        may="unused",
    ),
    "free-alias": Operation(
        2,
        lambda world, seen: [(key,) for key, volume in seen.disks.items() if volume.startswith(ALIASED)],
        lambda seen, key: f"pvesm free alias-{seen.disks.get(key)}",
    ),
    "clone": Operation(1, _clones, _script("$g clone $id {} --full 1 --storage {}"), _cloned, is_task=True),
    "destroy": Operation(
        0.8,
        _when(lambda seen: not seen.process),
        _script("$g destroy $id --purge 1"),
        _destroyed,
        is_task=True,
    ),
    "backup": Operation(5, _backups, _back_up, _backed_up, is_task=True),
    "test-restore": Operation(
        3,
        lambda world, seen: [(target,) for target in _saved_on(world, seen)],
        lambda seen, target: f"pvesm test-restore {LAST_BACKUP[target]} --timeout 2",  # the VMs never boot
        is_task=True,
    ),
    "restore": Operation(
        12,
        lambda world, seen: [
            (each, target)
            for each in storages_for(world, seen.vmid)
            for target in _saved_on(world, seen)
            if not seen.process and _suits_job(seen, each)
        ],
        _restore,
        _restored,
        "unused snapshots",
        is_task=True,
    ),
    "live-restore": Operation(
        8,
        lambda world, seen: [
            (each, "repo")
            for each in storages_for(world, seen.vmid)
            if seen.is_vm and "repo" in _saved_on(world, seen)
            if not (seen.process or world.full) and _suits_job(seen, each)
        ],
        lambda seen, storage, target: f"{_restore(seen, storage, target)} --live-restore 1",
        _restored,
        "unused snapshots",
        is_task=True,
    ),
    "recover": Operation(3, _recoveries, _recover, _recovered, "unused snapshots"),
    "migrate": Operation(4, _others, _migrate, is_task=True),
    # It may move any running VM, and must stop none. The guests are tiny, so any difference counts.
    "balance": Operation(
        2,
        lambda world, seen: [()] * bool(seen.is_vm and seen.process and not world.down and not world.full),
        lambda _: "pvecm balance --threshold 0 --with-local-disks",
    ),
    "restart-migrate": Operation(0, _restart_targets, _migrate_by_restart, is_task=True),
    "protect": Operation(
        20,
        _new_jobs,
        lambda seen, node, schedule: (
            f"pvesr create-local-job $id-0 {node} --schedule '{SCHEDULES[schedule]}'"
        ),
    ),
    "replicate": Operation(
        4,
        _when(lambda seen: seen.job and "disable" not in seen.job),
        _script("pvesr run --id $id-0"),
        is_task=True,
    ),
    "job": Operation(
        1,
        lambda world, seen: (
            [("enable",)] if "disable" in seen.job else [("disable",), ("delete",)] * bool(seen.job)
        ),
        _script("pvesr {} $id-0"),
    ),
    "manage": Operation(12, _when(lambda seen: not seen.requested), _script("ha-manager add {sid}")),
    "ha-protect": Operation(
        6,
        _when(lambda seen: not seen.requested),
        _script("ha-manager protect $id --max-loss 10m"),
        is_task=True,
    ),
    "ha-unprotect": Operation(0.5, _when(lambda seen: seen.requested), _script("ha-manager unprotect $id")),
    "unmanage": Operation(0.5, _when(lambda seen: seen.requested), _script("ha-manager remove {sid}")),
    "request": Operation(
        1,
        lambda world, seen: [("started",), ("stopped",), ("disabled",), ("ignored",)] * bool(seen.requested),
        _request,
        may="stop",
    ),
    "accept-loss": Operation(
        0,
        _NEVER,
        _script("pvesr accept-loss $id-0"),
        lambda world, seen, _sure: world.accepted.add(seen.vmid),
    ),
    "node-recover": Operation(
        0,
        _NEVER,
        lambda seen: f"pvecm node recover {seen.node} --vmid $id --confirm-off 1",
        lambda world, seen, _sure: world.recovered.add(seen.vmid),
    ),
    "dead-disk": Operation(0, _NEVER, _lose_disk, _promoted, "stop"),
    "limit": Operation(1, lambda world, seen: [("roomy",), ("full",)], _limit, _limited),
    "connect": Operation(4, _networks, _connect),
    "forward": Operation(1, _when(lambda seen: seen.networks), _forward),
    # The guests' own networks stay, since a snapshot or a backup may need them
    "spare-network": Operation(
        1,
        _when(lambda seen: seen.networks),
        _script("pvecm network destroy spare || pvecm network create spare"),
        is_task=True,
    ),
    "lose-config": Operation(1, _when(lambda seen: not seen.requested), _lose_config),
    "undo-detach": Operation(2, _undoable_disks, _undo_detach, _detach_undone),
    "unlock": Operation(0, _NEVER, _script("$g unlock $id")),
    "revert": Operation(0, _NEVER, _script("$g set $id --revert {}")),
    "force-delsnapshot": Operation(0, _NEVER, _script("$g delsnapshot $id {} --force 1"), may="snapshots"),
}
