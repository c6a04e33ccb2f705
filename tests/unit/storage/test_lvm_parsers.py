"""Parsers of the LVM and iSCSI drivers. The drivers themselves are tested in tests/lab/test_lvm_*.py."""

import pytest

from quorate.base.settings import Settings
from quorate.node.host import Host
from quorate.storage.backends.iscsi.guest_luns import FILE, guest_luns
from quorate.storage.backends.iscsi.target import parse_portal
from quorate.storage.backends.lvm.base import snapshots_of
from quorate.storage.backends.lvm.group import checked_name
from quorate.storage.backends.lvm.scratch import wipe_settings
from quorate.storage.backends.lvm.thin_map import parse_dump
from quorate.storage.names import StorageError

MIB = 1 << 20
DUMP = """\
<superblock uuid="" time="1" transaction="3" flags="0" version="2" data_block_size="128" nr_data_blocks="0">
  <device dev_id="1" mapped_blocks="1" transaction="0" creation_time="0" snap_time="1">
    <single_mapping origin_block="100" data_block="9" time="0"/>
  </device>
  <device dev_id="2" mapped_blocks="4" transaction="0" creation_time="0" snap_time="1">
    <range_mapping origin_begin="15" data_begin="0" length="3" time="0"/>
    <single_mapping origin_block="160" data_block="4" time="0"/>
  </device>
</superblock>
""".splitlines()


def test_block_map_is_rounded_outwards_within_the_volume():
    assert parse_dump(DUMP, 2, 10 * MIB + 512) == [(0, 2 * MIB), (10 * MIB, 10 * MIB + 512)]


@pytest.mark.parametrize("missing", [0, 4, 5, 6, 8])
def test_incomplete_block_map_is_refused(missing):
    with pytest.raises(StorageError, match="block map"):
        parse_dump(DUMP[:missing] + DUMP[missing + 1 :], 2, 16 * MIB)


def test_snapshots_of_a_volume_with_a_longer_name_are_not_claimed():
    origins = {"vm-100-a": "", "vm-100-a_b": "", "snap_vm-100-a_b_c": "", "snap_vm-100-a_b_d": "vm-100-a"}
    assert snapshots_of(origins, "vm-100-a") == {"b_d": "snap_vm-100-a_b_d"}
    assert snapshots_of(origins, "vm-100-a_b") == {"c": "snap_vm-100-a_b_c"}


@pytest.mark.parametrize("name", ["", "-f", "a/b", "..", "a b", "a:b", "@tag", "x" * 128, "a\n"])
def test_name_that_lvm_would_misread_is_refused(name):
    with pytest.raises(StorageError, match="illegal LVM name"):
        checked_name(name)


@pytest.mark.parametrize(
    ("text", "portal"),
    [
        ("nas", "nas:3260"),
        ("10.0.0.1:1", "10.0.0.1:1"),
        ("fd00::1", "[fd00::1]:3260"),
        ("[::1]:2", "[::1]:2"),
    ],
)
def test_portal_gets_the_default_port(text, portal):
    assert str(parse_portal(text)) == portal


@pytest.mark.parametrize("text", ["", "-p", "nas:0", "nas:70000", "a b", "nas:", "iscsi://nas"])
def test_invalid_portal_is_refused(text):
    with pytest.raises(StorageError, match="invalid iSCSI portal"):
        parse_portal(text)


def test_saferemove_settings_ignore_the_sign_and_refuse_other_values():
    assert wipe_settings({}) == (32 * MIB, 10 * MIB)
    assert wipe_settings({"saferemove-stepsize": "4", "saferemove_throughput": "-100"}) == (4 * MIB, 100)
    for key in ("saferemove-stepsize", "saferemove_throughput"):
        with pytest.raises(StorageError, match=f"invalid {key} '10M'"):
            wipe_settings({key: "10M"})


def test_edited_list_of_guest_luns_yields_only_link_names(tmp_path):
    host = Host(settings=Settings(root=tmp_path), node="n1")
    path = host.settings.mountpoint / FILE
    path.parent.mkdir(parents=True)
    path.write_bytes(b'\xef\xbb\xbfscsi-1 \r\n\n# old\n/dev/disk/by-id/scsi-2\nscsi-3", RUN+="x\nscsi-*')
    assert guest_luns(host) == ["scsi-1", "scsi-2"]
