"""Cloud-init's data: the texts for each form, and the disc that carries them."""

from __future__ import annotations

import hashlib
import json
import struct
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from quorate.guests.qemu.cloudinit.cloud_init import Surroundings, disc, documents, instance_id
from quorate.guests.qemu.cloudinit.disc_image import disc_image
from tests.support.guests.cloud_init import AROUND, CONF

SECTOR = 2048
"""Of a CD."""


RELEASED = json.loads((Path(__file__).parents[3] / "vectors/released/824094b/cloud-init.json").read_text())
"""Instance IDs that the code of that release computed with `AROUND`."""

USER = """#cloud-config
hostname: web
manage_etc_hosts: true
fqdn: web.example.org
user: bob
password: $5$salt$hash
ssh_authorized_keys:
  - ssh-ed25519 AAAA bob@home
  - "ssh-rsa BBBB bob: work"
chpasswd:
  expire: False
users:
  - default
package_upgrade: true
"""
NETWORK = """version: 1
config:
    - type: physical
      name: eth0
      mac_address: 'bc:24:11:00:00:01'
      subnets:
      - type: static
        address: '10.0.0.5'
        netmask: '255.255.255.0'
        gateway: '10.0.0.1'
      - type: ipv6_slaac
    - type: physical
      name: eth2
      mac_address: 'bc:24:11:00:00:03'
      subnets:
      - type: dhcp4
      - type: static6
        address: 'fd00::5/64'
        gateway: 'fd00::1'
    - type: nameserver
      address:
      - '10.0.0.2'
      - '10.0.0.3'
      search:
      - 'lab.example'
"""


def test_the_texts_for_linux() -> None:
    found = documents(CONF, AROUND)
    assert found["user"] == USER
    assert found["network"] == NETWORK
    assert found["meta"].startswith("instance-id: ")
    # Another address: for cloud-init it is another machine, which is set up anew
    assert documents({**CONF, "ipconfig0": "ip=dhcp"}, AROUND)["meta"] != found["meta"]


def test_a_guest_that_says_nothing_gets_a_name_and_the_nodes_name_servers() -> None:
    found = documents({"ciuser": "root", "ciupgrade": "0", "searchdomain": "a.org b.org"}, AROUND)
    assert "hostname: VM100\nmanage_etc_hosts: true\nfqdn: VM100.a.org b.org\n" in found["user"]
    assert "disable_root: False\n" in found["user"]
    assert "users:" not in found["user"]
    assert "package_upgrade" not in found["user"]
    assert "- '10.9.9.9'\n" in found["network"]


@pytest.mark.parametrize(
    "word",
    ["true", "1234", "- x", "a: b", "a:", "a #b", "*", "ü", " a", "'", "on", ".5", "a\nb: c", "\U0001f511"],
)
@pytest.mark.parametrize("legacy_id", [False, True])
def test_words_that_mean_something_in_yaml_stay_words(word: str, legacy_id: bool) -> None:
    data = documents({"ciuser": word}, replace(AROUND, legacy_id=legacy_id))
    assert yaml.safe_load(data["user"])["user"] == word


def test_the_disc_of_windows() -> None:
    custom = Surroundings(vmid=100, custom={"user": "#ps1\n", "vendor": "{}"})
    label, files = disc({**CONF, "ostype": "win11"}, custom)
    assert label == "config-2"
    assert files["openstack/latest/user_data"] == b"#ps1\n"
    assert files["openstack/latest/vendor_data.json"] == b"{}"
    assert b"iface eth0 inet static\n        address 10.0.0.5\n" in files["openstack/content/0000"]
    meta = json.loads(files["openstack/latest/meta_data.json"])
    assert meta["network_config"] == {"content_path": "/content/0000"}


def checksum(*texts: str) -> str:
    return f"instance-id: {hashlib.sha1(''.join(texts).encode()).hexdigest()}\n"


def test_name_without_a_domain_is_also_the_fqdn() -> None:
    data = documents({"name": "web"}, AROUND)
    assert data["user"].splitlines()[3] == "fqdn: web"
    assert data["meta"] == checksum(data["user"], data["network"])


def test_instance_id_is_that_of_the_unquoted_text() -> None:
    assert documents(CONF, AROUND)["meta"] == checksum(USER.replace('"', ""), NETWORK)


def test_nics_are_sorted_as_text_and_lists_take_any_separator() -> None:
    conf = {**CONF, "net10": CONF["net1"], "ipconfig10": "ip=dhcp", "nameserver": "10.0.0.2,10.0.0.3"}
    network = yaml.safe_load(documents(conf, AROUND)["network"])["config"]
    assert [entry.get("name") for entry in network] == ["eth0", "eth10", "eth2", None]
    assert network[-1]["address"] == ["10.0.0.2", "10.0.0.3"]


ETH0 = """auto eth0
iface eth0 inet static
        address 10.0.0.5
        netmask 255.255.255.0
        gateway 10.0.0.1
{dns}iface eth0 inet6 auto
auto eth2
iface eth2 inet dhcp
iface eth2 inet6 static
        address fd00::5
        netmask 64
        gateway fd00::1
{dns}"""


def test_config_drive_for_linux_has_dns_settings_after_the_loopback() -> None:
    data = documents({**CONF, "citype": "configdrive2"}, AROUND)
    dns = "        dns_nameservers 10.0.0.2 10.0.0.3\n        dns_search lab.example\n"
    assert data["network"] == f"auto lo\niface lo inet loopback\n\n{dns}{ETH0.format(dns='')}"
    assert json.loads(data["meta"]).keys() == {"uuid", "network_config"}


def test_windows_gets_password_and_keys_in_the_meta_data() -> None:
    data = documents({**CONF, "ostype": "win11", "cipassword": "Pa$$ word"}, AROUND)
    assert data["network"] == ETH0.format(dns="        dns-nameservers 10.0.0.2 10.0.0.3\n")
    meta = json.loads(data["meta"])
    assert meta["admin_pass"] == "Pa$$ word"
    assert meta["public_keys"] == {"key-0": "ssh-ed25519 AAAA bob@home", "key-1": "ssh-rsa BBBB bob: work"}


def test_windows_does_not_get_a_hash_as_its_password() -> None:
    assert "admin_pass" not in documents({**CONF, "ostype": "win11"}, AROUND)["meta"]


def test_vendor_file_is_there_without_a_snippet() -> None:
    assert disc(CONF, AROUND)[1]["vendor-data"] == b""


@pytest.mark.parametrize("case", RELEASED, ids=lambda case: case["name"])
def test_legacy_id_is_the_one_that_the_released_version_wrote(case) -> None:
    custom = {
        part: bytes.fromhex(data).decode("utf-8", "surrogateescape") for part, data in case["custom"].items()
    }
    assert instance_id(case["conf"], replace(AROUND, custom=custom, legacy_id=True)) == case["id"]


def test_an_unknown_form_is_refused() -> None:
    with pytest.raises(ValueError, match="'citype': 'opennebula' is not supported"):
        documents({"citype": "opennebula"}, AROUND)


@pytest.mark.parametrize(
    "files",
    [
        {"user-data": b"#cloud-config\n", "meta-data": b"", "network-config": b"x" * 5000},
        {"openstack/latest/user_data": b"a", "openstack/content/0000": b"b", "ec2/latest/x.json": b"c"},
    ],
)
def test_a_disc_is_read_as_it_was_written(files: dict[str, bytes]) -> None:
    image = disc_image("cidata", files)
    assert len(image) % SECTOR == 0
    assert sorted(read(image, 16, "ascii").values()) == sorted(files.values())
    assert read(image, 17, "utf-16-be") == files


def read(image: bytes, descriptor: int, encoding: str) -> dict[str, bytes]:
    """Files of the tree to which a volume descriptor leads."""
    head = image[descriptor * SECTOR :]
    assert head[1:6] == b"CD001"
    [total] = struct.unpack("<I", head[80:84])
    assert total * SECTOR == len(image)
    [root] = struct.unpack("<I", head[158:162])
    return dict(walk(image, root, encoding, ""))


def walk(image: bytes, place: int, encoding: str, above: str):
    at = place * SECTOR
    while length := image[at]:
        record = image[at : at + length]
        extent, size = (struct.unpack("<I", record[start : start + 4])[0] for start in (2, 10))
        name = record[33 : 33 + record[32]]
        at += length
        if name in (b"\0", b"\1"):
            continue
        path = above + name.decode(encoding)
        if record[25] & 2:
            yield from walk(image, extent, encoding, f"{path}/")
        else:
            yield path, image[extent * SECTOR :][:size]
