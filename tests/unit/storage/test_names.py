"""Volume IDs, and what the names of volumes on directories say."""

import pytest

from quorate.storage.names import (
    StorageError,
    VolumeName,
    next_disk_name,
    parse_name,
    parse_volume_id,
)


@pytest.mark.parametrize(
    ("text", "storage", "name"),
    [
        ("local:iso/x.iso", "local", "iso/x.iso"),
        ("Local.1:106/vm-106-disk-0.raw", "Local.1", "106/vm-106-disk-0.raw"),
    ],
)
def test_volume_id(text, storage, name):
    found = parse_volume_id(text)
    assert (found.storage, found.name, str(found)) == (storage, name, text)


@pytest.mark.parametrize("text", ["l:iso/x.iso", "/dev/sdb", "local:", "local-:x", "", "local"])
def test_no_volume_id(text):
    with pytest.raises(StorageError, match=f"^unable to parse volume ID '{text}'$"):
        parse_volume_id(text)


DISK = {"content": "images", "owner": 106}


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (
            "106/vm-106-disk-0.qcow2",
            VolumeName(file="106/vm-106-disk-0.qcow2", format="qcow2", **DISK),
        ),
        ("106/vm-106-state-snap1.raw", VolumeName(file="106/vm-106-state-snap1.raw", **DISK)),
        ("106/foo.qcow2", VolumeName(file="106/foo.qcow2", format="qcow2", **DISK)),
        (
            "106/subvol-106-disk-0.subvol",
            VolumeName(file="106/subvol-106-disk-0.subvol", format="subvol", **DISK),
        ),
        ("106/base-106-disk-0.raw", VolumeName(file="106/base-106-disk-0.raw", is_base=True, **DISK)),
        (
            "100/base-100-disk-0.qcow2/106/vm-106-disk-0.qcow2",
            VolumeName(
                file="106/vm-106-disk-0.qcow2", format="qcow2", base="100/base-100-disk-0.qcow2", **DISK
            ),
        ),
        ("iso/debian.iso", VolumeName(content="iso", file="debian.iso")),
        ("iso/x.IMG", VolumeName(content="iso", file="x.IMG")),
        ("vztmpl/alpine.tar.gz", VolumeName(content="vztmpl", file="alpine.tar.gz")),
        ("vztmpl/alpine.tar", VolumeName(content="vztmpl", file="alpine.tar")),
        (
            "backup/vzdump-lxc-200-2026_12_18-10_00_00.tar.gz",
            VolumeName(content="backup", file="vzdump-lxc-200-2026_12_18-10_00_00.tar.gz", owner=200),
        ),
        ("snippets/hook.pl", VolumeName(content="snippets", file="hook.pl")),
        ("import/img.qcow2", VolumeName(content="import", file="img.qcow2", format="qcow2")),
        ("import/a b.raw", VolumeName(content="import", file="a b.raw")),
        (
            "import/appl.ova/disk1.vmdk",
            VolumeName(content="import", file="appl.ova/disk1.vmdk", format="ova+vmdk"),
        ),
    ],
)
def test_names(text, found):
    assert parse_name(text) == found


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (
            "106/vm-106-disk-0",
            (
                "unable to parse volume filename 'vm-106-disk-0': on this storage a disk's name ends with its"
                " format, as in 'vm-106-disk-0.raw' or 'vm-106-disk-0.qcow2'"
            ),
        ),
        *(
            (
                name,
                (
                    f"unable to parse directory volume name '{name}': on this storage a disk's name has"
                    f" its guest and format, as in '106/{file}'; 'pvesm list STORAGE' shows the names"
                ),
            )
            for name, file in [
                ("vm-106-disk-0", "vm-106-disk-0.raw"),
                ("base-106-a.qcow2", "base-106-a.qcow2"),
            ]
        ),
        (
            "debian.iso",
            "unable to parse directory volume name 'debian.iso': an ISO image is named 'iso/debian.iso'",
        ),
        (
            "2G",
            (
                "unable to parse directory volume name '2G': a new disk's size is in GiB and has no unit,"
                " as in 'STORAGE:2'"
            ),
        ),
        ("106/../107/vm-107-disk-0.raw", "unable to parse volume filename '..'"),
        ("106/.hidden.raw", "unable to parse volume filename '.hidden.raw'"),
        ("106/a/b.raw", "unable to parse volume filename 'a/b.raw'"),
        (
            "106/vm-107-disk-0.raw",
            "the name of volume '106/vm-107-disk-0.raw' says that it belongs to guest 107",
        ),
        ("rootdir/200", "unable to parse directory volume name 'rootdir/200'"),
        ("iso/../x.iso", "unable to parse directory volume name 'iso/../x.iso'"),
        ("snippets/..", "unable to parse directory volume name 'snippets/..'"),
        ("99/x.raw", "unable to parse directory volume name '99/x.raw'"),
    ],
)
def test_refused_names(text, why):
    with pytest.raises(StorageError) as refused:
        parse_name(text)
    assert str(refused.value) == why


@pytest.mark.parametrize(
    ("there", "form", "name"),
    [
        ([], "raw", "vm-106-disk-0.raw"),
        (["vm-106-disk-0.raw", "vm-106-disk-2.raw"], "raw", "vm-106-disk-1.raw"),
        (["base-106-disk-0.raw"], "raw", "vm-106-disk-1.raw"),
        (["vm-106-cloudinit.qcow2"], "raw", "vm-106-disk-0.raw"),
        (["vm-106-disk-0.raw"], "subvol", "subvol-106-disk-1.subvol"),
        (["vm-106-disk-0.qcow2"], "raw", "vm-106-disk-1.raw"),
        ([f"vm-106-disk-{number}.raw" for number in range(1024)], "raw", None),
    ],
)
def test_next_disk(there, form, name):
    assert next_disk_name(there, 106, form) == name
