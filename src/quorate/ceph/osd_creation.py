"""Creates OSDs: on a disk through ceph-volume, or, for tests, on a regular file."""

from __future__ import annotations

import errno
import os
import shutil
import uuid
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.durable import write_link
from quorate.ceph import osds, services
from quorate.ceph.connection import Ceph, CephError, lvm_rows, run_local
from quorate.ceph.inventory import data_directory, is_enabled
from quorate.ceph.setup import USER, addresses_in, connect_node, require_release
from quorate.storage.disks import wipe
from quorate.storage.disks.devices import Device, find_device
from quorate.storage.disks.inventory import check_unused, disk_lock
from quorate.storage.tools import require_tool

GIB: Final = 1 << 30
MIN_FILE_BYTES: Final = GIB
"""BlueStore needs about 300 MiB for itself."""
DEFAULT_SHARE: Final = {"db": 0.1, "wal": 0.01}
"""Of the data disk's size."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OsdOptions:
    """The sizes are in GiB."""

    db_dev: str | None = None
    db_dev_size: float | None = None
    wal_dev: str | None = None
    wal_dev_size: float | None = None
    encrypted: bool = False
    crush_device_class: str | None = None
    osds_per_device: int | None = None


def create(ceph: Ceph, device: str, options: OsdOptions) -> None:
    """Create an OSD and wait until it is up. Raises CephError, and DiskInUseError before any change."""
    host = ceph.host
    require_tool("ceph-volume", "unable to create an OSD")
    if not device.startswith("/"):
        raise CephError(f"'{device}' is not an absolute path, such as /dev/sdb")
    if options.osds_per_device and (options.db_dev or options.wal_dev):
        raise CephError("'osds-per-device' cannot be combined with 'db_dev' or 'wal_dev'")
    if options.crush_device_class and not options.crush_device_class.replace("-", "_").isidentifier():
        raise CephError("a device class consists of letters, digits, '-' and '_', and begins with a letter")
    with services.changing_daemons(host):
        connect_node(ceph)
        for key in ("public_network", "cluster_network"):
            network = ceph.conf().get("global", key)
            if network and not addresses_in(host, network):
                raise CephError(f"node '{host.node}' has no address in Ceph's {key} {network}")
        require_release(ceph, "ceph-osd")
        on_file = Path(device).is_file()
        with disk_lock(host):
            created = (_create_on_file if on_file else _create_on_disk)(ceph, device, options)
        for osd in created:
            services.start_and_wait(host, "osd", str(osd), lambda osd=osd: _is_up(ceph, osd))  # type: ignore[misc]
            if on_file:
                services.enable(host, "osd", str(osd))
            host.out.line(f"created osd.{osd}")


def _is_up(ceph: Ceph, osd: int) -> bool:
    return bool(osds.osd_map(ceph)[osd]["up"])


def _create_on_disk(ceph: Ceph, path: str, options: OsdOptions) -> list[int]:
    host = ceph.host
    _remove_unfinished(ceph, find_device(path))
    data = check_unused(host, path)
    empty, arguments = [data], []
    for role, name, gib in (
        ("db", options.db_dev, options.db_dev_size),
        ("wal", options.wal_dev, options.wal_dev_size),
    ):
        if name is None:
            continue
        device = find_device(name)
        if device.number == data.number:
            raise CephError(f"'{role}_dev' is the data disk: leave it out to keep all on one disk")
        size = int(gib * GIB) if gib else _default_size(ceph, role, data)
        free = _free_in_ceph_group(device)
        if free is None:
            empty.append(check_unused(host, name))
        if size > (available := device.size if free is None else free):
            raise CephError(
                f"'{name}' has {available / GIB:.2f} GiB free, but the {role} needs {size / GIB:.2f} GiB"
            )
        arguments += [f"--block.{role}", device.path, f"--block.{role}-size", f"{size >> 20}M"]
    arguments += ["--dmcrypt"] if options.encrypted else []
    arguments += [f"--crush-device-class={options.crush_device_class}"] if options.crush_device_class else []
    if options.osds_per_device:
        arguments += ["--yes", "--no-auto", f"--osds-per-device={options.osds_per_device}"]
        arguments = ["batch", *arguments, data.path]
    else:
        arguments = ["create", *arguments, "--data", data.path]
    keyring = ceph.create_key("client.bootstrap-osd", mon="allow profile bootstrap-osd")
    services.write_keyring(host.settings.at("/var/lib/ceph/bootstrap-osd"), keyring, "ceph.keyring")
    for device in empty:
        host.out.line(f"wiping {device.path}")
        wipe.erase(device)
    host.out.line(f"ceph-volume lvm {' '.join(arguments)}")
    run_local(["ceph-volume", "lvm", *arguments], f"create an OSD on '{path}'", timeout=None)
    created = sorted(int(tags["ceph.osd_id"]) for tags in _osds_on(data))
    if not created:
        raise CephError(f"ceph-volume created no OSD on '{path}': see /var/log/ceph/ceph-volume.log")
    return created


def _osds_on(device: Device) -> list[dict[str, str]]:
    """Return the LVM tags of the OSDs whose data is on a device."""
    return [
        volume.tags
        for volume in osds.logical_volumes()
        if volume.tags.get("ceph.type") == "block" and device.path in volume.devices
    ]


def _remove_unfinished(ceph: Ceph, device: Device) -> None:
    """Remove what an interrupted attempt left on a disk: OSDs of this cluster that have never been up."""
    found = _osds_on(device) if device.holders else []
    known = osds.osd_map(ceph) if found else {}
    entries = [known.get(int(tags["ceph.osd_id"]), {}) for tags in found]
    pairs = list(zip(found, entries, strict=True))
    if all(entry.get("uuid") == tags["ceph.osd_fsid"] and not entry["up_from"] for tags, entry in pairs):
        for entry in entries:
            ceph.host.out.line(f"removing osd.{entry['osd']}, whose creation was interrupted")
            osds.remove_local(ceph, entry["osd"], entry["uuid"], cleanup=True)
            osds.purge(ceph, entry["osd"])


def _default_size(ceph: Ceph, role: str, data: Device) -> int:
    key, conf = f"bluestore_block_{role}_size", ceph.conf()
    stored = {row["section"]: row["value"] for row in ceph.query("config", "dump") if row["name"] == key}
    text = conf.get("osd", key) or conf.get("global", key) or stored.get("osd") or stored.get("global")
    if not text:
        return int(data.size * DEFAULT_SHARE[role])
    number = text.rstrip("KMGTiB")
    if not number.isdecimal():
        raise CephError(f"Ceph's setting '{key}' is not a size: '{text}'")
    return int(number) << 10 * ("KMGT".find(text[len(number) : len(number) + 1] or "B") + 1)


def _free_in_ceph_group(device: Device) -> int | None:
    """Return the free bytes of a device that holds other OSDs' databases; None for any other device."""
    for row in lvm_rows("pvs", "pv_name,vg_name,vg_free", "list LVM's disks"):
        if row["pv_name"] == device.path and row["vg_name"].startswith("ceph-"):
            return int(row["vg_free"])
    return None


def _create_on_file(ceph: Ceph, name: str, options: OsdOptions) -> list[int]:
    host, path = ceph.host, Path(name).resolve()
    what = f"create an OSD on '{name}'"
    if options != OsdOptions(crush_device_class=options.crush_device_class):
        raise CephError(f"unable to {what}: a file takes no option but 'crush-device-class'")
    # Derived from the file, so that repeating an interrupted command finds its OSD again
    identity = str(uuid.uuid5(uuid.UUID(ceph.conf().get("global", "fsid")), f"{host.node}:{path}"))
    earlier = [osd for osd, entry in osds.osd_map(ceph).items() if entry["uuid"] == identity]
    if earlier and is_enabled(host.settings, "osd", str(earlier[0])):
        raise CephError(f"device '{name}' is already in use: it belongs to Ceph's osd.{earlier[0]}")
    if not earlier and _has_data(path):
        raise CephError(f"device '{name}' is already in use: the file holds data")
    if path.stat().st_size < MIN_FILE_BYTES:
        raise CephError(f"unable to {what}: the file must have at least {MIN_FILE_BYTES // GIB} GiB")
    host.out.warning("an OSD on a file is for tests only")
    osd = int(ceph.run(["osd", "new", identity], what).stdout)
    directory = data_directory(host.settings, "osd", str(osd))
    if not earlier and directory.exists():
        osds.purge(ceph, osd)
        raise CephError(f"unable to {what}: '{directory}' is left from an earlier OSD, move it away")
    keyring = ceph.create_key(f"osd.{osd}", mon="allow profile osd", mgr="allow profile osd", osd="allow *")
    services.write_keyring(directory, keyring)
    if not (directory / "ready").exists():
        shutil.chown(path, USER, USER)
        path.chmod(0o600)
        write_link(directory / "block", path)
        argv = ["ceph-osd", "--mkfs", "--id", str(osd), "--osd-uuid", identity]
        run_local([*argv, "--setuser", USER, "--setgroup", USER], what, timeout=None)
    if options.crush_device_class:
        (directory / "crush_device_class").write_text(options.crush_device_class)
        ceph.run(["osd", "crush", "set-device-class", options.crush_device_class, str(osd)], what)
    return [osd]


def _has_data(path: Path) -> bool:
    with path.open("rb") as file:
        try:
            os.lseek(file.fileno(), 0, os.SEEK_DATA)
        except OSError as err:
            if err.errno != errno.ENXIO:
                raise
            return False
    return True
