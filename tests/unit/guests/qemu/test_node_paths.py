"""A volume is recognized by the name that a running QEMU has for it."""

import json

from quorate.guests.qemu.disk_view.graph import node_path
from quorate.storage.location import Monitor, RbdImage, block_node, filename


def test_ceph_image_has_one_name_whatever_its_keys_and_monitors():
    image = RbdImage(pool="vms", namespace="a", image="vm-100-b:c", monitors=(Monitor("::1", 3300),))
    reported = json.dumps({"driver": "raw", "file": block_node(image) | {"conf": "/etc/ceph/jail.conf"}})
    assert node_path(f"json:{reported}") == node_path(filename(image)) == "rbd:vms/a/vm-100-b:c"
