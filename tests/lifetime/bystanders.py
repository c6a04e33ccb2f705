"""Data that looks like the cluster's own but is not, and has to survive a run unchanged."""

from typing import NamedTuple

from tests.lifetime import site
from tests.lifetime.operations import SHARED

GUESTS = ("100", "101", "102", "200")
FIRST = "n1"
"""The node that creates and watches what is shared."""
_FILE, _ZFS, _RBD = "test -e {}", 'grep -qx "{}" <<<"$zfs"', 'grep -qx "{}" <<<"$rbd"'
_LISTINGS = {
    "zfs": "zfs=$(zfs list -Ho name -t all -r tank)",
    "ceph": "rbd=$(rbd ls ceph)",
    "thin": "lvm=$(lvs -o lv_name local)",
}
_DATA = "head -c 65536 /dev/urandom"
_STAMP = f"# origin {'a' * 32} {'b' * 32}"


class Bystander(NamedTuple):
    node: str
    name: str
    test: str
    """Succeeds while it exists."""
    read: str = "true"
    """Prints its content."""


class Bystanders:
    def __init__(self, lab, storages):
        self._lab, self._storages = lab, storages
        self._digests = {}
        self._tool_marks = []
        for node in lab.nodes:
            own = [name for name in storages if (name in SHARED) <= (node.name == FIRST)]
            made = [_volume(node.name, storage, vmid) for storage in own for vmid in GUESTS]
            made += [each for vmid in GUESTS for each in _archives(node.name, vmid) if node.name == FIRST]
            site.sh(node, "; ".join(script for script, _ in made) + "; sync")
            self._watch([bystander for _, bystander in made])

    def copy_volume(self, node, volume):
        """Copy a volume with its snapshots to the storage "attic", under the same name."""
        storage, name = volume.split(":")
        if storage == "zfs":
            path, last = f"tank/attic/{name}", f"$(zfs list -Ho name -t snapshot tank/{name} | tail -1)"
            script = f"zfs send -R {last} | zfs receive -u {path}"
            bystander = Bystander(node, path, _ZFS.format(path), f"zfs list -Hpo guid -t snapshot {path}")
        else:
            owner, stem = name.removesuffix(".raw").split("/")
            path = f"/mnt/btrfs/attic/images/{owner}/{stem}"
            script = (
                f"mkdir -p $(dirname {path}); cd /mnt/btrfs/images/{owner}; for each in {stem}@__repl*; do"
                f" btrfs -q send $each | btrfs -q receive $(dirname {path}); done;"
                f" btrfs -q subvolume snapshot $(dirname {path})/$each {path}; sync"
            )
            bystander = Bystander(node, path, _FILE.format(path), f"ls -dR {path}*")
        if bystander in self._digests or site.sh(self._lab.node(node), script, check=False).returncode:
            return
        self._watch([bystander])

    def add_tool_marks(self, node, volume):
        """Take snapshots as a backup tool does. On ZFS, add a bookmark and a hold."""
        storage, name = volume.split(":")
        if storage == "zfs":
            dataset = f"tank/{name}"
            marks = [f"{dataset}@monthly", f"{dataset}@sent", f"{dataset}#sent"]
            script = f"zfs snapshot {marks[0]}; zfs snapshot {marks[1]}; zfs bookmark {marks[1]} {marks[2]};"
            script += f" zfs hold tool {marks[1]}"
            undo = f"zfs release tool {marks[1]}; " + "; ".join(f"zfs destroy {each}" for each in marks)
            found = [Bystander(node, each, _ZFS.format(each)) for each in marks]
        else:
            path = f"/mnt/btrfs/images/{name.removesuffix('.raw')}"
            script = f"btrfs -q subvolume snapshot -r {path} {path}@monthly"
            undo = f"test ! -e {path}@monthly || btrfs -q subvolume delete {path}@monthly"
            found = [Bystander(node, f"{path}@monthly", _FILE.format(f"{path}@monthly"))]
        if not site.sh(self._lab.node(node), f"{script}; sync", check=False).returncode:
            self._watch(found)
            self._tool_marks.append((node, undo, found))

    def release_unheld_marks(self):
        """A volume is deleted with its snapshots, unless one has a hold. Call when that may happen."""
        for _, _, found in self._tool_marks:
            for each in found:
                if each.name.startswith("/"):
                    self._digests.pop(each, None)

    def remove_tool_marks(self):
        for node, undo, found in self._tool_marks:
            site.sh(self._lab.node(node), undo, check=False)  # one that is gone has been reported
            for each in found:
                self._digests.pop(each, None)
        self._tool_marks.clear()

    def missing(self, nodes):
        """Return the bystanders on these nodes that are gone. Each is returned once."""
        gone = []
        for node in nodes:
            own = [each for each in self._digests if each.node == node]
            lines = [
                _LISTINGS[name]
                for name in site.storages_on(self._lab.node(node), self._storages)
                if name in _LISTINGS
            ]
            lines += [f"{each.test} || echo gone {number}" for number, each in enumerate(own)]
            said = site.sh(self._lab.node(node), "; ".join(lines)).stdout.splitlines() if own else ()
            gone += [own[int(line.split()[1])] for line in said if line.startswith("gone ")]
        for each in gone:
            del self._digests[each]
        return gone

    def changed(self):
        return [each for each, digest in self._read(self._digests).items() if digest != self._digests[each]]

    def _watch(self, bystanders):
        self._digests |= self._read(bystanders)

    def _read(self, bystanders):
        digests = {}
        for node in self._lab.nodes:
            if own := [each for each in bystanders if each.node == node.name]:
                script = "set -o pipefail; " + "; ".join(f"{each.read} | sha256sum" for each in own)
                digests |= zip(own, site.sh(node, script).stdout.splitlines(), strict=True)
        return digests


def _volume(node, storage, vmid):
    """Return a script, and the volume that it creates: an admin's copy, or another cluster's saved RAM."""
    name = f"vm-{vmid}-{'state-s1' if storage in SHARED else 'disk-77'}"
    if storage == "ceph":
        script = f"{_DATA} | rbd import --no-progress - ceph/{name}"
        return script, Bystander(node, name, _RBD.format(name), f"rbd export --no-progress ceph/{name} -")
    if storage in ("zfs", "thin"):
        is_zfs = storage == "zfs"
        path = f"/dev/zvol/tank/{name}" if is_zfs else f"/dev/local/{name}"
        create = f"zfs create -s -V 1M tank/{name}" if is_zfs else f"lvcreate -n {name} -V 4M -T local/data"
        script = f"{create}; udevadm settle; {_DATA} | dd of={path} conv=fsync,nocreat status=none"
        test = _ZFS.format(f"tank/{name}") if is_zfs else f'grep -qw "{name}" <<<"$lvm"'
        read = f"cat {path}" if is_zfs else f"(lvchange -qq -ay -K local/{name}; head -c 65536 {path})"
        return script, Bystander(node, name, test, read)
    path = f"/mnt/{storage}/images/{vmid}/{name}" + ("/disk.raw" if storage == "btrfs" else ".raw")
    script = f"mkdir -p /mnt/{storage}/images/{vmid}; "
    script += f"btrfs -q subvolume create $(dirname {path}); " * (storage == "btrfs")
    return f"{script}{_DATA} > {path}", _file(node, path)


def _archives(node, vmid):
    """Yield an admin's copy of an old archive, and one of another cluster."""
    for year, stamp in ((2001, ""), (2002, _STAMP)):
        kind, extension = ("qemu", "vma") if vmid < "200" else ("lxc", "tar")
        name = f"vzdump-{kind}-{vmid}-{year}_01_01-00_00_00.{extension}"
        script = f"mkdir -p /mnt/shared/dump; cd /mnt/shared/dump; {_DATA} > {name}"
        script += f"; (sha256sum {name}; echo '{stamp}') > {name}.sha256" * bool(stamp)
        yield script, _file(node, f"/mnt/shared/dump/{name}")


def _file(node, path):
    return Bystander(node, path, _FILE.format(path), f"cat {path}")
