"""Debian's cloud-init reads the files of our drives. Only its parsers run, without a network."""

import gzip
import json
import subprocess
import sys

import pytest

from quorate.guests.qemu.cloudinit.cloud_init import Surroundings, disc, instance_id
from tests.support.guests.cloud_init import AROUND, CONF

pytestmark = [pytest.mark.real, pytest.mark.long]

PACKAGES = ("cloud-init", "python3-configobj", "python3-jsonpatch", "python3-json-pointer", "python3-six")
"""Unpacked, not installed: an installed cloud-init would configure this machine at its next boot."""
READ = """
import json, sys
from pathlib import Path
from cloudinit import helpers, user_data, util
from cloudinit.net import eni, network_state
from cloudinit.sources.helpers import openstack

drive = Path(sys.argv[1])
if (drive / "openstack").exists():
    seed = openstack.ConfigDriveReader(str(drive)).read_v2()
    meta, user, network = seed["metadata"], seed["userdata"], eni.convert_eni_data(seed["network_config"])
else:
    meta, network = (util.load_yaml((drive / name).read_bytes()) for name in ("meta-data", "network-config"))
    user = (drive / "user-data").read_bytes()
[part] = user_data.UserDataProcessor(helpers.Paths({})).process(user).get_payload()
assert part.get_content_type() == "text/cloud-config"
state = network_state.parse_net_config_data(network, skip_broken=False)
subnets = {interface["name"]: interface["subnets"] for interface in state.iter_interfaces()}
user = util.load_yaml(part.get_payload(decode=True))
print(json.dumps({"id": meta["instance-id"], "user": user, "subnets": subnets}))
"""


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    directory = tmp_path_factory.mktemp("cloud-init")
    subprocess.run(["apt-get", "download", *PACKAGES], cwd=directory, check=True, capture_output=True)
    for package in directory.glob("*.deb"):
        subprocess.run(["dpkg-deb", "--extract", package, directory], check=True)
    return directory / "usr/lib/python3/dist-packages"


@pytest.fixture
def read(packages, tmp_path):
    def run(conf, around):
        for name, content in disc(conf, around)[1].items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_bytes(content)
        argv = ["unshare", "--net", sys.executable, "-c", READ, tmp_path]
        result = subprocess.run(
            argv, env={"PYTHONPATH": packages}, capture_output=True, text=True, check=False
        )
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)

    return run


@pytest.mark.parametrize("citype", ["nocloud", "configdrive2"])
def test_cloud_init_reads_id_user_keys_and_addresses(read, citype):
    # cloud-init rejects a configdrive2 with both families on one interface.
    ipconfigs = {"ipconfig0": "ip=10.0.0.5/24,gw=10.0.0.1", "ipconfig2": "ip6=fd00::5/64"}
    conf = {**CONF, **ipconfigs, "citype": citype}
    seen = read(conf, AROUND)
    assert seen["id"] == instance_id(conf, AROUND)
    assert (seen["user"]["user"], seen["user"]["password"]) == ("bob", "$5$salt$hash")
    assert seen["user"]["ssh_authorized_keys"] == ["ssh-ed25519 AAAA bob@home", "ssh-rsa BBBB bob: work"]
    static = seen["subnets"]["eth0"][0]
    assert (static["address"], static["prefix"], static["gateway"]) == ("10.0.0.5", 24, "10.0.0.1")
    assert seen["subnets"]["eth2"][0]["address"] == "fd00::5"


def test_cloud_init_reads_a_compressed_snippet(read):
    snippet = gzip.compress(b"#cloud-config\nlocale: de_CH\n").decode("utf-8", "surrogateescape")
    assert read(CONF, Surroundings(vmid=100, custom={"user": snippet}))["user"] == {"locale": "de_CH"}
