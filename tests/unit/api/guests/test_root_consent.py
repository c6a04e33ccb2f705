"""No request of a user without root's consent makes a VM run as root."""

import pytest

from quorate.api.operations.nodes.qemu import migration
from quorate.base.process.commands import Result
from quorate.cli.commands.qm.main import main
from quorate.guests.qemu.confinement import storage_needs
from quorate.storage.backends.files import vm_rights
from tests.support.guests import vm_api
from tests.unit.api import tenant_world
from tests.unit.api.tenant_world import VM, config_file, config_text, denial, store

api, tenants = vm_api.api, tenant_world.tenants  # fixtures
USER = "admin@pve"
DEVICES = [("vga", "virtio-gl"), ("usb0", "mapping=dev"), ("hostpci0", "mapping=dev")]
REFUSAL = "/mapping, Sys.Modify): VM "


@pytest.fixture(autouse=True)
def world(tenants, monkeypatch):
    """The user may use all mappings and storages. The file system of 'private' accepts only root."""
    grant(tenants, "/mapping", "PVEMappingUser")
    grant(tenants, "/storage", "PVEDatastoreAdmin")
    grant(tenants, "/vms", "PVEVMAdmin")
    monkeypatch.setattr(vm_rights, "needs_root", lambda path, is_written: "private" in path.parts)
    for name in ("images/201/vm-201-disk-0.raw", "template/iso/b.iso"):
        (path := tenants.settings.at(f"/private/{name}")).parent.mkdir(parents=True)
        path.write_bytes(bytes(4096))


def grant(api, path, role):
    with (api.settings.mountpoint / "user.cfg").open("a") as file:
        file.write(f"acl:1:{path}:{USER}:{role}:\n")


def is_refused(api, method, path, /, **params):
    return denial(api, method, path, USER, **params).startswith(REFUSAL)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        *DEVICES,
        ("scsi1", "private:0.001"),
        ("scsi1", "private:201/vm-201-disk-0.raw"),
        ("ide2", "private:iso/b.iso,media=cdrom"),
        ("ide2", "private:cloudinit"),
        ("efidisk0", "private:1"),
    ],
)
def test_option_that_needs_root_is_refused(tenants, key, value):
    assert is_refused(tenants, "PUT", f"{VM}/config", **{key: value})
    assert is_refused(tenants, "POST", "/nodes/n1/qemu", vmid="300", **{key: value})
    assert not config_file(tenants, 300).exists()


@pytest.mark.parametrize(("key", "value"), [*DEVICES, ("scsi1", "private:0.001")])
@pytest.mark.parametrize("consent", ["mode", "privilege", "cluster"])
def test_root_consents_for_a_vm_a_user_or_the_cluster(tenants, consent, key, value):
    if consent == "mode":
        tenants("PUT", f"{VM}/confinement", mode="off")
    elif consent == "cluster":
        tenants("PUT", "/cluster/confinement", enabled="0")
    else:
        tenants("POST", "/access/roles", roleid="RootVMs", privs="Sys.Modify")
        grant(tenants, "/mapping", "RootVMs")
    tenants("PUT", f"{VM}/config", USER, **{key: value})
    assert f"{key}: " in config_text(tenants)


def test_vm_that_already_needs_root_can_still_be_changed(tenants):
    store(tenants, "vga: virtio-gl\nscsi1: private:201/vm-201-disk-0.raw")
    tenants("PUT", f"{VM}/config", USER, vga="virtio-gl,memory=64", scsi2="private:0.001")
    tenants("PUT", f"{VM}/config", USER, scsi1="private:201/vm-201-disk-0.raw,cache=none")
    assert tenants("GET", f"{VM}/confinement")["next-start"].startswith("as root: ")
    assert is_refused(tenants, "PUT", f"{VM}/config", usb0="mapping=dev")


@pytest.mark.parametrize(("key", "value"), [*DEVICES, ("scsi1", "private:201/vm-201-disk-0.raw")])
def test_clone_does_not_inherit_the_consent(tenants, key, value):
    store(tenants, f"{key}: {value}")
    tenants("PUT", f"{VM}/confinement", mode="off")
    assert is_refused(tenants, "POST", f"{VM}/clone", newid="300")


@pytest.mark.parametrize(("key", "value"), DEVICES)
def test_pending_removal_is_not_reverted(tenants, key, value):
    store(tenants, f"{key}: {value}\n\n[PENDING]\ndelete: {key}")
    assert is_refused(tenants, "PUT", f"{VM}/config", revert=key)


@pytest.mark.parametrize(("key", "value"), DEVICES)
def test_rollback_leaves_the_option_out(tenants, key, value):
    store(tenants, f"\n[old]\nsnaptime: 1\n{key}: {value}")
    config_file(tenants).write_text(config_text(tenants).partition("\n")[2])  # a raw disk has no snapshots
    tenants("POST", f"{VM}/snapshot/old/rollback", USER)
    assert tenants("GET", f"{VM}/confinement")["next-start"] == "confined"


def test_disks_do_not_get_to_a_storage_that_needs_root(tenants):
    assert is_refused(tenants, "POST", f"{VM}/move_disk", disk="scsi0", storage="private")
    assert is_refused(tenants, "POST", f"{VM}/clone", newid="300", storage="private", full="1")
    restore = {"vmid": "201", "force": "1", "archive": tenant_world.OWN_BACKUP}
    assert is_refused(tenants, "POST", "/nodes/n1/qemu", storage="private", **restore)
    store(tenants, "unused0: private:201/vm-201-disk-0.raw")
    gift = {"disk": "unused0", "target-vmid": "200", "target-disk": "scsi1"}
    assert is_refused(tenants, "POST", f"{VM}/move_disk", **gift)


def test_migration_asks_the_target_about_another_storage(tenants, monkeypatch, capsys):
    def run(_remote, *argv, timeout):
        capsys.readouterr()
        return Result(main(argv[1:], tenants.settings), f"a login script\n{capsys.readouterr().out}")

    monkeypatch.setattr(migration, "check_target", lambda *_: None)
    monkeypatch.setattr(storage_needs.Remote, "run", run)
    assert is_refused(tenants, "POST", f"{VM}/migrate", target="n2", targetstorage="private")


def test_vmid_whose_user_id_is_taken_is_refused(tenants):
    tenants.settings.at("/etc/subuid").write_text("root:1900000300:1\n")
    assert is_refused(tenants, "POST", "/nodes/n1/qemu", vmid="300")
    assert is_refused(tenants, "POST", f"{VM}/clone", newid="300")
    tenants("POST", "/nodes/n1/qemu", USER, vmid="301")
