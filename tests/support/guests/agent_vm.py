"""A VM that appears to run, for tests of the guest agent."""

from functools import partial

from quorate.cfs.client import Cfs
from quorate.guests.qemu.agent import guest_agent
from quorate.guests.qemu.run.runtime import RuntimeFiles


def running_vm(settings, monkeypatch):
    """Make VM 100 of node n1 look as if it ran with an agent; return ``settings``."""
    config = settings.mountpoint / "nodes/n1/qemu-server/100.conf"
    config.parent.mkdir(parents=True)
    config.write_text("agent: enabled=1,fstrim_cloned_disks=1\n")
    (settings.mountpoint / "local").symlink_to("nodes/n1")
    RuntimeFiles(settings, 100).agent.parent.mkdir(parents=True)
    monkeypatch.setattr(guest_agent, "running_pid", lambda settings, vmid: 7)
    monkeypatch.setattr(guest_agent, "read_config", partial(_read_config, guest_agent.read_config))
    monkeypatch.setattr(Cfs, "read_fresh", lambda cfs, path: (cfs.root / path).read_bytes())
    return settings


def _read_config(read_config, host, vmid):
    return read_config(type(host)(settings=host.settings, node="n1"), vmid)
