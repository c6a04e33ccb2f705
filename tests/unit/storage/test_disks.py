"""Parsers and decisions of the disk management. The lab's tests run it on real disks."""

import json

import pytest

from quorate.storage import scan
from quorate.storage.disks.claims import Claims, GuestClaim, device_paths
from quorate.storage.disks.devices import parse_devices
from quorate.storage.disks.inventory import users_of
from quorate.storage.disks.listing import usage_of
from quorate.storage.disks.smart import parse_smart
from quorate.storage.disks.zfs import Layout
from quorate.storage.disks.zpool_status import parse_status
from quorate.storage.names import StorageError


def row(name, kind, *children, **others):
    known = {"name": name, "kname": name, "path": f"/dev/{name}", "maj:min": name, "type": kind, "size": 512}
    return {**known, "mountpoints": [None], "children": children, **others}


MULTIPATH = row("mpatha", "mpath")
DEVICES = parse_devices(
    json.dumps(
        {
            "blockdevices": [
                row("sda", "disk", row("sda1", "part"), row("sda2", "part")),
                row("sdb", "disk", MULTIPATH, fstype="mpath_member"),
                row("sdc", "disk", MULTIPATH, fstype="mpath_member"),
                row("sdd", "disk", row("a--vm--1--b-root", "lvm"), row("pve-vm--100--disk--0", "lvm")),
                row("zd16", "disk", row("zd16p1", "part")),
                row("rbd0", "disk"),
                row("zram0", "disk"),
            ]
        }
    )
)


def test_guest_volumes_are_recognized_and_not_listed():
    volumes = [name for name, device in DEVICES.items() if device.is_guest_volume]
    assert volumes == ["pve-vm--100--disk--0", "zd16", "zd16p1", "rbd0"]
    assert [name for name, device in DEVICES.items() if device.is_disk] == [
        "sda",
        "sdb",
        "mpatha",
        "sdc",
        "sdd",
    ]


def test_multipath_device_is_usable_but_its_paths_are_not():
    assert list(users_of(DEVICES["mpatha"], Claims())) == []
    assert list(users_of(DEVICES["sdc"], Claims())) == ["it is held by /dev/mpatha"]


@pytest.mark.parametrize(("passed", "used"), [("sda", "sda sda1 sda2"), ("sda1", "sda sda1")])
def test_passthrough_covers_the_disk_and_its_partitions_but_no_sibling(passed, used):
    claims = Claims(guests={passed: [GuestClaim(100, "scsi1")]})
    assert [
        name for name, device in DEVICES.items() if usage_of(device, claims) == "guest 100"
    ] == used.split()


@pytest.mark.parametrize(
    ("value", "path", "is_shared"),
    [
        ("/dev/sdb,size=1T", "/dev/sdb", False),
        ("backup=0,file=/dev/disk/by-id/ata-X_1", "/dev/disk/by-id/ata-X_1", True),
        ("-drive 'file=/dev/nvme0n1' -S", "/dev/nvme0n1", False),
        ("san:0.0.1.scsi-3600a,size=8G", "/dev/disk/by-id/scsi-3600a", True),
    ],
)
def test_device_paths_in_configs(value, path, is_shared):
    assert device_paths(value, is_local=True) == [path]
    assert device_paths(value, is_local=False) == ([path] if is_shared else [])


def smart(protocol, status=0, **report):
    run = {
        "exit_status": status,
        "output": ["smartctl 7.3", "=== START OF SMART DATA SECTION ===", "Spare: 9%"],
    }
    return parse_smart(json.dumps({"smartctl": run, "device": {"protocol": protocol}, **report}), "failed")


def test_smart_of_a_failing_ata_disk():
    common = {"worst": 1, "thresh": 10, "flags": {"string": "PO--CK "}, "raw": {"string": "535"}}
    table = [
        {"id": 5, "name": "Reallocated_Sector_Ct", "value": 1, "when_failed": "now", **common},
        {"id": 177, "name": "Wear_Leveling_Count", "value": 87, "when_failed": "", **common},
    ]
    report = smart("ATA", 24, smart_status={"passed": False}, ata_smart_attributes={"table": table})
    assert (report.health, report.life_left) == ("FAILED", 87)
    assert [(each["id"], each["fail"], each["flags"]) for each in report.attributes] == [
        ("5", "NOW", "PO--CK"),
        ("177", "-", "PO--CK"),
    ]


def test_smart_of_nvme_and_sas_disks():
    passed = {"smart_status": {"passed": True}}
    nvme = smart("NVMe", nvme_smart_health_information_log={"percentage_used": 130}, **passed)
    assert (nvme.health, nvme.life_left, nvme.text) == ("PASSED", 0, "Spare: 9%")
    sas = smart("SCSI", scsi_percentage_used_endurance_indicator=3, **passed)
    assert (sas.health, sas.life_left) == ("OK", 97)


def test_smart_without_a_verdict_is_never_healthy():
    assert smart("SCSI", 4).health == "UNKNOWN"
    with pytest.raises(StorageError, match="does not support SMART"):
        smart("ATA", 2)
    with pytest.raises(StorageError, match="invalid output"):
        parse_smart("smartctl 6.6: unrecognized option", "failed")


@pytest.mark.parametrize(
    ("level", "count", "draid", "problem"),
    [
        ("single", 2, None, "exactly one"),
        ("mirror", 1, None, "at least 2"),
        ("raid10", 5, None, "even number"),
        ("raidz2", 3, None, "at least 4"),
        ("draid2", 6, {"data": 4, "spares": 1}, "at least 7"),
        ("raidz", 6, {"data": 4, "spares": 1}, "needs a dRAID level"),
    ],
)
def test_impossible_layout_is_refused(level, count, draid, problem):
    with pytest.raises(StorageError, match=problem):
        Layout(level=level, devices=["/dev/none"] * count, draid=draid).check()


def test_status_of_a_degraded_pool():
    fields, (pool, spares) = parse_status(
        "  pool: tank\n state: DEGRADED\nstatus: One device is\n\tmissing: replace it.\nconfig:\n\n"
        "\tNAME        STATE     READ WRITE CKSUM\n"
        "\ttank        DEGRADED     0     0     0\n"
        "\t  mirror-0  DEGRADED     0     0     0\n"
        "\t    /dev/a  ONLINE       0     0  1200\n"
        "\t    4711    UNAVAIL      0     0     0  was /dev/b\n"
        "\tspares\n\t  /dev/c    AVAIL\n\nerrors: No known data errors\n"
    )
    assert (fields["status"], fields["errors"]) == (
        "One device is missing: replace it.",
        "No known data errors",
    )
    assert [(leaf.name, leaf.errors["cksum"], leaf.message) for leaf in pool.leaves()] == [
        ("/dev/a", 1200, ""),
        ("4711", 0, "was /dev/b"),
    ]
    assert [(leaf.name, leaf.state) for leaf in spares.leaves()] == [("/dev/c", "AVAIL")]


@pytest.mark.parametrize("server", ["--version", "a b", "nas/share", "[nas]", "nas:70000"])
@pytest.mark.parametrize("find", [scan.scan_nfs, scan.scan_iscsi])
def test_scan_refuses_an_invalid_server_before_it_runs_a_tool(monkeypatch, find, server):
    monkeypatch.setattr(scan, "run_tool", lambda argv, *_, **__: pytest.fail(f"ran {argv}"))
    with pytest.raises(StorageError, match=r"not a host name|invalid portal"):
        find(server)
