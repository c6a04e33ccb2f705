"""Resource mappings and hardware lists in the API, who may give devices to a VM, and where it can move."""

import json
from dataclasses import replace

import pytest

from quorate.api.dispatch.gate import PassToRoot
from quorate.api.http.protocol import Request, parse_address
from quorate.node.host import Host
from quorate.schema import ApiError
from quorate.storage.disks.claims import read_claims
from tests.support.cluster.gate import make_gate
from tests.support.fake_sysfs import FakeSysfs
from tests.support.guests.vm_api import ONE, api as api, refusal, text_of

GPU = "node=n1,path=0000:01:00.0,id=10de:1b80"
BOB = "bob@pve"
NAMES = "# comment\n10de  NVIDIA\n\t1b80  GP104\n\t\t15d9 0001  Card\n15d9  Supermicro\nC 03  Display\n"


@pytest.fixture
def kernel(api):
    kernel = FakeSysfs(api.settings)
    kernel.add_pci("0000:00:00.0", device_class="060000")
    for bus in (1, 2):
        gpu = kernel.add_pci(
            f"0000:0{bus}:00.0", "10de:1b80", group=bus, driver="nvidia", device_class="030000"
        )
        kernel.add_mdev_type(gpu, "nvidia-63", bus)
    kernel.add_usb("1-2.3")
    return kernel


def grant(api, path, role):
    with (api.settings.mountpoint / "user.cfg").open("a") as users:
        users.write(f"acl:1:{path}:{BOB}:{role}:\n")


def test_pci_mapping_is_created_checked_changed_and_removed(api, kernel):
    api("POST", "/cluster/mapping/pci", id="gpu", map=[GPU], description="Tesla", mdev=True)
    text = (api.settings.mountpoint / "mapping/pci.cfg").read_text()
    assert text == "gpu\n\tdescription Tesla\n\tmdev 1\n\tmap id=10de:1b80,node=n1,path=0000:01:00.0\n\n"
    assert api("GET", "/cluster/mapping/pci", **{"check-node": "n1"})[0]["checks"] == []

    digest = api("GET", "/cluster/mapping/pci/gpu")["digest"]
    api("PUT", "/cluster/mapping/pci/gpu", map=[f"{GPU},iommugroup=9"], delete="mdev", digest=digest)
    (row,) = api("GET", "/cluster/mapping/pci", **{"check-node": "n1"})
    assert (row["description"], "mdev" in row, row["checks"][0]["severity"]) == ("Tesla", False, "error")
    assert "modified" in refusal(api, "PUT", "/cluster/mapping/pci/gpu", description="", digest=digest)

    api("DELETE", "/cluster/mapping/pci/gpu")
    with pytest.raises(ApiError) as error:
        api("GET", "/cluster/mapping/pci/gpu")
    assert error.value.status == 404


def test_usb_and_directory_mappings_have_one_entry_a_node(api, kernel):
    api("POST", "/cluster/mapping/usb", id="key", map=["node=n2,id=0781:5581"])
    assert api("GET", "/cluster/mapping/usb", **{"check-node": "n1"})[0]["checks"][0]["severity"] == "warning"
    two = ["node=n1,id=0781:5581", "node=n1,id=1050:0407"]
    assert "more than one entry for node 'n1'" in refusal(api, "PUT", "/cluster/mapping/usb/key", map=two)
    api("PUT", "/cluster/mapping/usb/key", map=two[:1])
    assert api("GET", "/cluster/mapping/usb/key")["map"] == ["id=0781:5581,node=n1"]
    api("DELETE", "/cluster/mapping/usb/key")

    api("POST", "/cluster/mapping/dir", id="media", map=["node=n1,path=/sys"])
    assert "already exists" in refusal(
        api, "POST", "/cluster/mapping/dir", id="media", map=["node=n1,path=/"]
    )
    api("PUT", "/cluster/mapping/dir/media", map=["node=n1,path=/gone"])
    assert "/gone" in api("GET", "/cluster/mapping/dir", **{"check-node": "n1"})[0]["checks"][0]["message"]
    assert api("GET", "/cluster/mapping/dir/media")["type"] == "dir"
    api("DELETE", "/cluster/mapping/dir/media")
    assert [row["name"] for row in api("GET", "/cluster/mapping")] == ["dir", "pci", "usb"]


@pytest.mark.parametrize(
    "given",
    [
        {"map": []},
        {"map": ["node=n1,path=srv"]},
        {"map": ["node=n1,path=/a\n\tmap node=n2"]},
        {"map": ["node=n1,path=/a"], "description": "one\nother"},
    ],
)
def test_bad_mapping_is_refused_and_nothing_is_written(api, given):
    with pytest.raises(ApiError) as error:
        api("POST", "/cluster/mapping/dir", id="media", **given)
    assert (error.value.status, api("GET", "/cluster/mapping/dir")) == (400, [])


def test_node_lists_its_devices(api, kernel):
    api.settings.at("/usr/share/misc").mkdir(parents=True)
    api.settings.at("/usr/share/misc/pci.ids").write_text(NAMES)
    assert api("GET", "/nodes/n1/hardware") == [{"type": "pci"}, {"type": "usb"}]
    first, _ = api("GET", "/nodes/n1/hardware/pci")
    names = [first[f"{part}_name"] for part in ("vendor", "device", "subsystem_vendor", "subsystem_device")]
    assert (names, first["mdev"], first["driver"]) == (["NVIDIA", "GP104", "Supermicro", "Card"], 1, "nvidia")
    assert api("GET", "/nodes/n1/hardware/pci", verbose=False, **{"pci-class-blacklist": "03"}) == [
        {"id": "0000:00:00.0", "class": "0x060000", "vendor": "0x8086", "device": "0x1521", "iommugroup": -1}
    ]
    hub, stick = api("GET", "/nodes/n1/hardware/usb")
    assert (hub["class"], hub["level"], "usbpath" in hub) == (9, 0, False)
    assert [stick[key] for key in ("busnum", "usbpath", "level", "port", "vendid")] == [
        1,
        "2.3",
        2,
        2,
        "0781",
    ]

    api("POST", "/cluster/mapping/pci", id="gpu", map=[GPU, GPU.replace(":01:", ":02:")])
    assert api("GET", "/nodes/n1/hardware/pci/gpu") == [{"method": "mdev"}]
    assert api("GET", "/nodes/n1/hardware/pci/gpu/mdev")[0]["available"] == 3
    assert api("GET", "/nodes/n1/hardware/pci/02:00.0/mdev")[0]["available"] == 2


def test_user_sees_only_the_mappings_with_a_privilege(api):
    for name in ("gpu", "nic"):
        api("POST", "/cluster/mapping/pci", id=name, map=[GPU])
    grant(api, "/mapping/pci/nic", "PVEMappingUser")
    assert [row["id"] for row in api("GET", "/cluster/mapping/pci", user=BOB)] == ["nic"]


@pytest.fixture
def vm_admin(api):
    api("POST", "/nodes/n1/qemu", vmid="100")
    grant(api, "/vms", "PVEVMAdmin")
    grant(api, "/vms/100", "PVEVMAdmin")
    return api


@pytest.mark.parametrize(
    ("key", "value", "path"),
    [
        ("hostpci0", "mapping=dev,rombar=0", "/mapping/pci/dev"),
        ("usb0", "mapping=dev", "/mapping/usb/dev"),
        ("virtiofs0", "dev,cache=never", "/mapping/dir/dev"),
    ],
)
def test_mapped_device_needs_mapping_use_to_be_added_removed_or_cloned(vm_admin, key, value, path):
    api = vm_admin
    assert f"{path}, Mapping.Use" in refusal(api, "PUT", f"{ONE}/config", user=BOB, **{key: value})
    assert "Mapping.Use" in refusal(api, "POST", "/nodes/n1/qemu", user=BOB, vmid="101", **{key: value})
    api("PUT", f"{ONE}/config", **{key: value})
    assert "Mapping.Use" in refusal(api, "PUT", f"{ONE}/config", user=BOB, delete=key)
    assert "Mapping.Use" in refusal(api, "POST", f"{ONE}/clone", user=BOB, newid="101")
    grant(api, path, "PVEMappingUser")
    api("PUT", "/cluster/confinement", enabled="0")  # or the devices would need root's consent too
    api("POST", f"{ONE}/clone", user=BOB, newid="101")
    assert f"{key}: {value}\n" in text_of(api, 101)
    api("PUT", f"{ONE}/config", user=BOB, delete=key)
    api("PUT", f"{ONE}/config", user=BOB, **{key: value})


@pytest.mark.parametrize(
    ("key", "value"), [("hostpci0", "01:00"), ("hostpci0", "mapping=dev,romfile=a.rom"), ("usb0", "host=1-2")]
)
def test_raw_device_is_for_root_alone(vm_admin, key, value):
    api = vm_admin
    grant(api, "/mapping", "PVEMappingAdmin")
    api("PUT", f"{ONE}/config", user=BOB, usb1="spice")
    assert "only root@pam" in refusal(api, "PUT", f"{ONE}/config", user=BOB, **{key: value})
    api("PUT", f"{ONE}/config", **{key: value})
    api("PUT", f"{ONE}/config", user=BOB, **{key: value})  # clients send back what they have read
    for change in ({"delete": key}, {key: "mapping=dev"}, {key: ""}):
        with pytest.raises(ApiError):
            api("PUT", f"{ONE}/config", user=BOB, **change)
    assert "only root@pam" in refusal(api, "POST", f"{ONE}/clone", user=BOB, newid="101")


def test_vm_may_only_migrate_to_nodes_that_its_mappings_name(api, kernel):
    nodes = {f"n{number}": {"id": number, "online": 1} for number in (1, 2, 3)}
    members = {"nodename": "n1", "version": 1, "nodelist": nodes}
    (api.settings.mountpoint / ".members").write_text(json.dumps(members))
    api("POST", "/cluster/mapping/pci", id="gpu", map=[GPU, GPU.replace("n1", "n2")])
    api("POST", "/nodes/n1/qemu", vmid="100", hostpci0="mapping=gpu", usb0="spice")
    result = api("GET", f"{ONE}/migrate")
    assert (result["allowed_nodes"], result["local_resources"]) == (["n2"], [])
    assert result["not_allowed_nodes"] == {"n3": {"unavailable-resources": ["hostpci0"]}}
    assert result["mapped-resource-info"] == {"hostpci0": {"name": "gpu", "live-migration": 0}}
    assert (result["obstacles"], result["has-dbus-vmstate"]) == ([], 1)
    kernel.add_running_vm(100)
    assert "while the VM is stopped: hostpci0" in api("GET", f"{ONE}/migrate")["obstacles"][0]
    api("PUT", "/cluster/mapping/pci/gpu", **{"live-migration-capable": True})
    assert api("GET", f"{ONE}/migrate")["obstacles"] == []


def test_check_is_forwarded_to_the_node_that_it_names(tmp_path):
    gate = replace(make_gate(tmp_path, []), privileged=False)

    def decide(query):
        request = Request(
            "GET", f"/api2/json/cluster/mapping/pci?{query}", {"cookie": "PVEAuthCookie=root@pam"}
        )
        return gate.decide(request, parse_address(request.path))

    assert decide("check-node=n2").node == "n2"
    assert [type(decide(query)) for query in ("", "check-node=n1")] == [PassToRoot, PassToRoot]
    assert decide("check-node=a/b").answer.status == 400


def test_disks_behind_a_mapped_controller_count_as_the_vms(api, kernel):
    """Otherwise they could be wiped while the VM is off."""
    api("POST", "/cluster/mapping/pci", id="hba", map=[GPU])
    mount = api.settings.mountpoint
    (mount / "nodes/n1/qemu-server/100.conf").write_text("hostpci0: mapping=hba\nhostpci1: mapping=gone\n")
    (mount / ".vmlist").write_text(json.dumps({"ids": {"100": {"node": "n1", "type": "qemu", "version": 1}}}))
    api.settings.at("/sys/dev/block").mkdir(parents=True)
    for number, bus in (("8:0", 1), ("8:16", 2)):
        disk = kernel.add_disk(
            api.settings.at(f"/sys/devices/pci0000:00/0000:0{bus}:00.0"), f"sd{bus}", number
        )
        api.settings.at(f"/sys/dev/block/{number}").symlink_to(disk)
    claims = read_claims(Host(settings=api.settings, node="n1"), dict.fromkeys(["8:0", "8:16"]))
    assert claims.guests == {"8:0": [(100, "hostpci0")]}


def test_setting_a_mapping_that_the_node_lacks_warns_at_once(vm_admin, capsys):
    vm_admin("POST", "/cluster/mapping/pci", id="gpu", map=[GPU])
    vm_admin("PUT", f"{ONE}/config", hostpci0="mapping=gpu", hostpci1="mapping=gup")
    warnings = [line for line in "".join(capsys.readouterr()).splitlines() if "will not start" in line]
    assert ["'gup' of hostpci1" in line for line in warnings] == [True]
