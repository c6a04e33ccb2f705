"""The switch of the cluster, the mode of a VM, and the prediction that follows from both."""

import pytest

from tests.support.guests import vm_api

api = vm_api.api  # a fixture
VM = "/nodes/n1/qemu/100"


def next_start(api):
    return api("GET", f"{VM}/confinement")["next-start"]


def test_vms_are_confined_unless_the_cluster_or_their_mode_says_otherwise(api):
    vm_api.create(api)
    assert api("GET", "/cluster/confinement") == {"enabled": 1}
    assert api("GET", f"{VM}/confinement") == {"mode": "auto", "next-start": "confined"}
    api("PUT", f"{VM}/confinement", mode="off")
    assert "switched off" in next_start(api)
    api("PUT", f"{VM}/confinement", mode="auto")
    api("PUT", "/cluster/confinement", enabled="0")
    assert next_start(api) == "as root: confinement is disabled in this cluster"
    api("PUT", f"{VM}/confinement", mode="on")
    assert next_start(api) == "confined"


def test_switch_is_shared_with_nodes_of_0_5(api):
    theirs = api.settings.mountpoint / "confinement/enabled"
    api("PUT", "/cluster/confinement", enabled="1")
    assert theirs.exists()
    api("PUT", "/cluster/confinement", enabled="0")
    assert not theirs.exists()
    theirs.touch()
    assert api("GET", "/cluster/confinement") == {"enabled": 1}


@pytest.mark.parametrize(
    ("args", "option"),
    [
        ("-fw_cfg name=opt/com.coreos/config,string=a/b", None),
        ("-fw_cfg name=opt/com.coreos/config,file=/root/ignition -cpu host,-hypervisor", None),
        ("-kernel /boot/vmlinuz -append 'root=/dev/sda' -device e1000,romfile=/root/rom", None),
        ("-qmp unix:/run/own,server=on,wait=off -chardev file,id=a,path=/var/log/a", None),
        ("-chardev socket,id=a,path=/run/other,reconnect=1", "-chardev"),
        ("-virtfs local,path=/srv,mount_tag=a,security_model=none", "-virtfs"),
        ("-drive driver=null-co,if=none,id=a", "-drive"),
        ("-device usb-host,vendorid=0x0781", "-device"),
        ("-device vfio-pci,host=01:00.0", "-device"),
        ("-overcommit mem-lock=on", "-overcommit"),
        ("--runas nobody", "--runas"),
    ],
)
def test_args_need_root_only_for_what_qemu_does_after_its_start(api, args, option):
    vm_api.create(api, args=args)
    assert next_start(api).startswith(f"as root: 'args' has '{option}'" if option else "confined")
    api("PUT", f"{VM}/confinement", mode="on")
    assert next_start(api) == "confined"


@pytest.mark.parametrize("line", ["scsi0: /dev/sdz,scsiblock=1", "scsi0: /dev/sg9", "hostpci0: 01:00.0"])
def test_mode_on_does_not_confine_what_would_fail(api, line):
    vm_api.create(api)
    with (api.settings.mountpoint / "nodes/n1/qemu-server/100.conf").open("a") as file:
        file.write(f"{line}\n")
    api("PUT", f"{VM}/confinement", mode="on")
    assert next_start(api).startswith(f"as root: '{line.partition(':')[0]}' passes")
