"""Rollback and clone change nothing that the caller could not change with ``set``."""

import pytest

from quorate.api.operations.nodes.lxc import rights as container_rights
from quorate.config.guest import GuestFile
from quorate.guests.lxc.config.compared_config import compared_values, set_compared
from quorate.guests.qemu.run import control
from quorate.schema import ApiError, Context
from quorate.storage.storages import Storages
from tests.support.guests import vm_api
from tests.unit.api import tenant_world
from tests.unit.api.tenant_world import OTHER_DISK, OWN_DISK, VM, config_file, config_text, denial, store

api, tenants = vm_api.api, tenant_world.tenants  # fixtures

SECOND_DISK = "data:201/vm-201-disk-1.qcow2"
ROOT_ONLY = ["args: -S", "hookscript: data:snippets/x", "serial0: /dev/ttyS0", "usb0: host=1-2"]
ROOT_ONLY_IN_CONTAINERS = [
    *("dev0: /dev/zero", "features: keyctl=1", "hookscript: data:snippets/x", "mp0: /srv,mp=/a"),
    *("lxc.mount.entry: /srv mnt none bind", "lxc.idmap = u 0 200000 65536", "lxc.init.cmd: /x"),
    *("lxc.cap.drop:", "lxc.init.uid: -1"),
]


@pytest.fixture
def roll_back(tenants, monkeypatch):
    """Return a function that rolls VM 201 back, and returns its config and the volumes rolled back."""
    users, volumes = tenants.settings.mountpoint / "user.cfg", []
    users.write_text(f"{users.read_text()}role:Back:VM.Snapshot.Rollback:\nacl:1:/vms:user@pve:Back:\n")
    monkeypatch.setattr(Storages, "snapshots", lambda *_: ["old"])
    monkeypatch.setattr(Storages, "check_rollback", lambda *_: None)
    monkeypatch.setattr(Storages, "snapshot_time", lambda *_: None)
    monkeypatch.setattr(Storages, "snapshot", lambda _, volid, *__: volumes.append(volid))

    def call(present, saved, user="admin@pve"):
        volumes.clear()
        config_file(tenants).write_text(f"{present}\n\n[old]\nsnaptime: 1\n{saved}\n")
        tenants("POST", f"{VM}/snapshot/old/rollback", user)
        current = GuestFile(config_text(tenants)).current
        del current.values["parent"]
        return current.to_text().strip(), volumes

    return call


@pytest.mark.parametrize("line", [*ROOT_ONLY, "startup: order=1", "affinity: 0", "novelty: 1"])
def test_rollback_neither_adds_nor_removes_what_the_caller_may_not_set(roll_back, capsys, line):
    assert (roll_back("", line)[0], roll_back(line, "")[0], roll_back(line, line)[0]) == ("", line, line)
    assert "".join(capsys.readouterr()).count(f"'{line.partition(':')[0]}' is not restored") == 2
    assert roll_back("", line, "root@pam")[0] == line


def test_rollback_respects_a_pending_revocation_and_protection(roll_back):
    assert roll_back("args: -S\nprotection: 1\n[PENDING]\ndelete: args", "args: -S")[0] == "protection: 1"


def test_rollback_does_not_touch_a_foreign_volume_that_was_detached(roll_back):
    own = f"scsi0: {OWN_DISK}"
    assert roll_back(own, f"{own}\nscsi1: {OTHER_DISK}") == (own, [OWN_DISK])


def test_rollback_returns_to_own_disks_but_keeps_limits(roll_back):
    present, saved = f"memory: 64\nscsi0: {SECOND_DISK},mbps=1,size=8K", f"scsi0: {OWN_DISK},size=4K"
    expected = f"memory: 64\nscsi0: {OWN_DISK},mbps=1,size=4K\nunused0: {SECOND_DISK}"
    assert roll_back(present, saved, "user@pve") == (expected, [OWN_DISK])
    assert roll_back(present, saved)[0] == f"{saved}\nunused0: {SECOND_DISK}"


def test_rollback_that_would_attach_a_volume_twice_is_refused(roll_back):
    with pytest.raises(ApiError, match=r"twice.*nothing was changed"):
        roll_back(f"scsi0: {OWN_DISK}", f"scsi0: {OTHER_DISK}\nscsi1: {OWN_DISK}")


@pytest.mark.parametrize(("line", "resumes"), [("startup: order=1", True), ("args: -S", False)])
def test_saved_memory_is_only_loaded_into_the_same_hardware(roll_back, monkeypatch, line, resumes):
    starts = []
    monkeypatch.setattr(control, "start", lambda *_, state: starts.append(state))
    roll_back(line, f"vmstate: {OWN_DISK}")
    assert bool(starts) == resumes


def test_rollback_keeps_unused_disks_under_their_keys(roll_back):
    kept = f"unused3: {SECOND_DISK}\nunused7: {OTHER_DISK}"
    saved = f"scsi0: {OWN_DISK}"
    assert roll_back(f"unused0: {OWN_DISK}\n{kept}", saved, "root@pam")[0] == f"{saved}\n{kept}"


@pytest.mark.parametrize("line", ROOT_ONLY)
def test_vm_with_access_to_the_host_is_only_cloned_by_root(tenants, line):
    store(tenants, line)
    assert "only root@pam" in denial(tenants, "POST", f"{VM}/clone", "admin@pve", newid="300")


def container(lines):
    return GuestFile(f"unprivileged: 1\n{lines}\n").current


@pytest.fixture
def ctx(tenants):
    return Context(settings=tenants.settings, user="admin@pve", node="n1")


def rolled_back(ctx, present, saved):
    section = container(saved)
    old, new = compared_values(container(present)), compared_values(section)
    for key, _, fallback in container_rights.review_rollback(ctx, 201, old, new):
        set_compared(section, key, fallback)
    return compared_values(section)


@pytest.mark.parametrize("line", ROOT_ONLY_IN_CONTAINERS)
def test_root_only_container_option_survives_a_rollback_and_prevents_a_clone(ctx, line):
    assert compared_values(container(line)) != compared_values(container(""))
    assert rolled_back(ctx, "", line) == compared_values(container(""))
    assert rolled_back(ctx, line, "") == compared_values(container(line))
    with pytest.raises(ApiError, match="only root@pam"):
        container_rights.require_clone(ctx, 201, compared_values(container(line)), None)


def test_container_rollback_keeps_the_order_of_raw_lines_and_drops_a_revoked_idmap(ctx):
    deny, allow = "lxc.cgroup2.devices.deny: a\n", "lxc.cgroup2.devices.allow: a\n"
    mount = f"mp0: {OWN_DISK},mp=/a"
    saved = f"{deny}{allow}{mount},idmap=passthrough"
    assert rolled_back(ctx, allow + deny, saved) == compared_values(container(allow + deny + mount))


def test_settings_of_an_oci_image_are_ordinary_options(ctx):
    lines = "features: nesting=1\nlxc.init.cwd: /app\nlxc.init.uid: 33\nlxc.signal.halt: SIGQUIT"
    assert rolled_back(ctx, "", lines) == compared_values(container(lines))
    container_rights.require_clone(ctx, 201, compared_values(container(lines)), None)
