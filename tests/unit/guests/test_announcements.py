"""A node announces a managed guest before it uses it, and changes nothing if that fails."""

from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace

import pytest

from quorate.base.clock import Clock
from quorate.cfs import ha_timers
from quorate.cfs.client import Cfs
from quorate.cfs.errors import CfsError
from quorate.cfs.listings import Member, Members
from quorate.cfs.witnesses import Inquiry
from quorate.cluster import powered_off
from quorate.config.availability.fence import POWERED_OFF_DIR
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.managed import announce_use, require_witnesses
from quorate.guests.lxc.run import control as containers, hotplug
from quorate.guests.migration.agent import Agent
from quorate.guests.migration.incoming import Stage
from quorate.guests.migration.outgoing import OutgoingMigration, SourceNode
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.records import Arriving, Outgoing
from quorate.guests.migration.vm import source, target, waiting
from quorate.guests.qemu.hotplug.engine import StepError
from quorate.guests.qemu.hotplug.process import Process
from quorate.guests.qemu.run import control as vms
from quorate.guests.workflows.ha_recovery import take_over
from quorate.node.host import Host
from quorate.storage.storages import Storages
from tests.support.cluster.witnesses import WitnessGroup
from tests.support.guests.vm_api import api as api, text_of

ALL = {"n1", "n2", "n3"}
STORAGES = """lvmthin: thin
\tvgname pve
\tthinpool data

nfs: nas
\tserver nas
\texport /srv

rbd: ceph
\tpool vms
"""


class BootedError(Exception):
    """The guest would run."""


@pytest.fixture
def group(api, tmp_path, monkeypatch):
    group = WitnessGroup(tmp_path)
    monkeypatch.setattr(Cfs, "ask_witness", lambda _, request: group.cfs("n1").ask_witness(request))
    return group


@pytest.fixture
def host(api, group, monkeypatch):
    """Node n1. HA manages the VMs 100 to 129 and the container 200."""
    root = api.settings.mountpoint
    (root / "ha").mkdir()
    resources = [*(f"vm: {vmid}" for vmid in range(100, 130)), "ct: 200", "vm: 300\n\tstate ignored"]
    (root / "ha/resources.cfg").write_text("\n\n".join(resources) + "\n")
    members = {name: Member(number, online=name == "n1") for number, name in enumerate(sorted(ALL), 1)}
    monkeypatch.setattr(Cfs, "members", lambda _: Members("n1", 1, members, "lab", quorate=True))
    clock = Clock(monotonic=lambda: group.now, sleep=group.sleep)
    return Host(settings=api.settings, node="n1", clock=clock)


def put(host, node, text="name: web\n", vmid=100):
    (host.cfs.root / f"nodes/{node}/qemu-server/{vmid}.conf").write_text(text)


def announced(group, vmids=(100, 200, 300)):
    """Return the ages that n3 reports to a paused n2."""
    inquiry = Inquiry(group.cfs("n2"))
    inquiry.ask(vmids)
    group.sleep(0)
    return inquiry.hearing().answers["n3"].announced


def test_only_managed_guests_are_announced(host, group):
    sent = group.sent
    announce_use(host, "qemu", 300)
    announce_use(host, "qemu", 400)
    assert group.sent == sent
    require_witnesses(host, "qemu", 100)
    announce_use(host, "lxc", 200)
    assert announced(group).keys() == {200}


def test_guest_needs_no_witness_while_ha_ignores_all(host, group):
    group.split()
    (host.cfs.root / "ha/manager_status").write_text('{"disarm": {"mode": "ignore", "state": "disarmed"}}')
    assert announce_use(host, "qemu", 100) is None


def test_nodes_that_are_confirmed_off_are_not_awaited(host, group, monkeypatch):
    monkeypatch.setattr(powered_off, "read_partition", lambda: None)
    group.split()
    (host.cfs.root / POWERED_OFF_DIR).mkdir(parents=True)
    (host.cfs.root / POWERED_OFF_DIR / "n2").touch()
    assert announce_use(host, "qemu", 100).is_valid


def test_takeover_changes_nothing_until_it_is_announced(api, host, group):
    put(host, "n2", "lock: backup\n")
    before = sorted(host.cfs.root.rglob("*"))
    group.split()
    with pytest.raises(GuestError, match="no answer from n2, n3"):
        take_over(host, 100, "n2", "n1")
    assert (sorted(host.cfs.root.rglob("*")), text_of(api, node="n2")) == (before, "lock: backup\n")
    group.split({"n1", "n3"})
    assert take_over(host, 100, "n2", "n1") == "backup"
    group.split(ALL)
    assert 100 in announced(group)


def test_takeover_announces_only_a_guest_that_leaves_its_node(host, group):
    for vmid in (100, 101):
        put(host, "n2", vmid=vmid)
    (host.cfs.root / "ha/resources.cfg").write_text("vm: 100\n\nvm: 101\n")
    take_over(host, 100, "n2", "n2")
    take_over(host, 101, "n2", "n1")
    assert announced(group, [100, 101]).keys() == {101}


@pytest.mark.parametrize(
    ("vmid", "key", "value", "is_planned"),
    [
        (200, "mp0", "/srv,mp=/srv", True),
        (200, "dev0", "/dev/ttyUSB0", True),
        (200, "mp0", "/srv,mp=/srv,ro=1", False),
        (200, "mp0", "thin:vm-200-disk-1,mp=/srv", False),
        (200, "mp0", "nas:200/vm-200-disk-1.raw,mp=/srv", True),
        (100, "scsi1", "thin:vm-100-disk-1", False),
        (100, "scsi1", "nas:100/vm-100-disk-1.raw", True),
        (100, "scsi1", "ceph:vm-100-disk-1", False),
        (100, "scsi1", "ceph:vm-100-disk-2", True),
        (201, "mp0", "/srv,mp=/srv", False),
        (100, "scsi1", "/dev/sdb", True),
        (100, "ide2", "none,media=cdrom", False),
        (300, "scsi1", "/dev/sdb", False),
    ],
)
def test_timers_are_lengthened_only_for_a_writer_that_prevents_the_pause(
    host, monkeypatch, vmid, key, value, is_planned
):
    def refuse(*_):
        raise CfsError("the short HA timeout is still in force")

    def plug(*_):
        raise BootedError

    (host.cfs.root / "storage.cfg").write_text(STORAGES)
    monkeypatch.setattr(Cfs, "read_fresh", lambda cfs, path: (cfs.root / path).read_bytes())
    monkeypatch.setattr(Storages, "info", lambda *_: None)
    monkeypatch.setattr(Storages, "has_breakable_lock", lambda _, volid: volid.endswith("disk-1"))
    monkeypatch.setattr(ha_timers, "pause_fast_failover", refuse)
    monkeypatch.setattr(hotplug, "pinned_init", plug)
    if vmid in (200, 201):
        prepare = partial(hotplug.apply, host, vmid, None)
    else:
        prepare = partial(Process.check, SimpleNamespace(_host=host, _vmid=vmid))
    with pytest.raises((GuestError, StepError, BootedError)) as raised:
        plug(prepare(key, value))
    assert ("short HA timeout" in str(raised.value)) == is_planned


@pytest.fixture(params=[100, 200], ids=["vm", "container"])
def guest(request, host, group, monkeypatch):
    """A guest whose start is real up to the launch. Its hook script takes a minute."""

    def boot(*_args, **_options):
        raise BootedError

    def slow_hook(*_args):
        steps.append("hook")
        group.sleep(60)
        return nullcontext()

    steps, vmid = [], request.param
    if vmid == 100:
        put(host, "n1")
        monkeypatch.setattr(vms, "confirmed_config", vms.read_config)
        monkeypatch.setattr(vms, "require_stopped_elsewhere", lambda *_: None)
        monkeypatch.setattr(vms.hooks, "starting", slow_hook)
        monkeypatch.setattr(vms, "plan_start", lambda _, request: request)
        monkeypatch.setattr(vms, "launch_plan", boot)
        monkeypatch.setattr(vms, "_require_running", lambda *_: None)
        monkeypatch.setattr(vms, "shut_down", lambda *_, **__: steps.append("shutdown"))
    else:
        (host.cfs.root / "nodes/n1/lxc").mkdir()
        (host.cfs.root / "nodes/n1/lxc/200.conf").write_text("hostname: web\n")
        monkeypatch.setattr(ConfigStore, "confirmed", ConfigStore.read)
        monkeypatch.setattr(containers.reports, "require_stopped_elsewhere", lambda *_: None)
        monkeypatch.setattr(containers, "hook_script", lambda *_: SimpleNamespace(starting=slow_hook))
        monkeypatch.setattr(containers.unit, "start", boot)
        monkeypatch.setattr(containers, "require_running", lambda *_: None)
        monkeypatch.setattr(containers, "shutdown_locked", lambda *_, **__: steps.append("shutdown"))
    return SimpleNamespace(vmid=vmid, control=vms if vmid == 100 else containers, steps=steps)


@pytest.mark.parametrize("action", ["start", "reboot"])
def test_guest_is_announced_right_before_it_boots(host, group, guest, action):
    with pytest.raises(BootedError):
        getattr(guest.control, action)(host, guest.vmid)
    assert announced(group)[guest.vmid] < 1


@pytest.mark.parametrize("action", ["start", "reboot"])
def test_start_and_reboot_without_witnesses_fail_at_their_first_step(host, group, guest, action):
    group.split()
    with pytest.raises(GuestError, match="cannot announce"):
        getattr(guest.control, action)(host, guest.vmid)
    assert guest.steps == []


def outgoing(host, **values):
    return Outgoing(vmid=100, target="n2", address="", running=True, **values)


def test_migration_without_witnesses_neither_locks_nor_moves_the_config(api, host, group):
    put(host, "n1")
    node = SourceNode(OutgoingMigration(host, outgoing(host), print))
    group.split()
    for step in (node.lock, node.move_file):
        with pytest.raises(MigrationError, match="cannot announce"):
            step()
    assert (text_of(api), node.has_not_moved()) == ("name: web\n", True)


def test_source_leaves_no_note_that_would_kill_the_migrated_guest(api, host, group):
    put(host, "n1")
    node = SourceNode(OutgoingMigration(host, outgoing(host), print))
    node.lock()
    node.move_file()
    assert "lock: migrate" in text_of(api, node="n2")
    assert not announced(group)


@pytest.mark.parametrize("may_have_moved", [True, False])
def test_source_needs_witnesses_only_if_the_config_may_have_moved(host, group, monkeypatch, may_have_moved):
    def heal():
        if group.now > began + 100:
            group.on_sleep = lambda: None
            group.split(ALL)

    put(host, "n1", "lock: migrate\n")
    resumed, began = [], group.now
    monkeypatch.setattr(source.Here, "_is_running", lambda _: True)
    monkeypatch.setattr(source, "wait_until_cancelled", lambda *_: None)
    monkeypatch.setattr(source, "tell", lambda *_: None)
    monkeypatch.setattr(source, "proceed", lambda *_: resumed.append(group.now - began))
    group.split()
    group.on_sleep = heal
    record = outgoing(host, may_have_moved=may_have_moved)
    source.Here(source.Journey(host, record, source.Way(), print)).proceed()
    assert [seconds > 100 for seconds in resumed] == [may_have_moved]
    group.split(ALL)
    assert (100 in announced(group)) == may_have_moved


def test_target_holds_the_guest_until_it_is_announced(host, group, monkeypatch):
    commands = []

    class Monitor:
        def __init__(self, *_args):
            self.open, self.close = lambda: self, lambda: None

        def execute(self, command):
            commands.append(command)
            return {"status": "paused"}

    put(host, "n1", "lock: migrate\n")
    Arriving(vmid=100, source="n2", running=True, stage=Stage.HELD).save(host.settings)
    monkeypatch.setattr(target, "KeptMonitor", Monitor)
    for module in (target, waiting):
        monkeypatch.setattr(module, "running_pid", lambda *_: 1)
    monkeypatch.setattr(target, "close_targets", lambda _: None)
    for step in ("unlock", "forget"):
        monkeypatch.setattr(target.Destination, step, lambda _: None)
    agent = Agent(host, 100, target.Destination(host, 100))
    group.split()
    assert agent.resume()["answer"] == "not mine"  # the source asks again
    assert ("cont" in commands, Arriving.load(host.settings, 100).stage) == (False, Stage.HELD)
    group.split(ALL)
    assert agent.resume()["answer"] == "running"
    assert "cont" in commands
    assert 100 in announced(group)
