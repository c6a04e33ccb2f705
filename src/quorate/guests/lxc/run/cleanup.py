"""What happens between two runs of a container: releasing the node, and applying pending changes."""

from __future__ import annotations

from contextlib import ExitStack, suppress

from quorate.config.guest import GuestFile
from quorate.guests.core.config.cluster_defaults import new_mac
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config import changes
from quorate.guests.lxc.config.idmap import id_map
from quorate.guests.lxc.config.options import nics
from quorate.guests.lxc.disks import mounts, volumes
from quorate.guests.lxc.run import cgroups, network
from quorate.guests.lxc.run.runtime import RunFiles
from quorate.node.host import Host


def release_node(host: Host, vmid: int, *, keep_volumes: bool = False) -> None:
    """Remove the cgroups and veths of a container whose LXC has exited, and deactivate its volumes.

    Idempotent. Raises GuestError.
    """
    cgroups.remove_leftovers(host, vmid)
    network.delete_veths(host, vmid)
    if not keep_volumes:
        mounts.unmount_all(host, vmid)
    RunFiles(host.settings, vmid).launched.unlink(missing_ok=True)


def apply_pending(config: ConfigStore, file: GuestFile) -> None:
    """Make all pending changes current, and give NICs that lack one a MAC address.

    Hold the lock of the stopped container. ``file`` is left as it is. Raises GuestError.
    """
    host, vmid = config.host, config.vmid
    changed = GuestFile(file.to_text(), vmid)
    with volumes.failing(), ExitStack() as undo:
        waiting = changes.pending_changes(changed)
        values = {key: value for key, value in waiting.items() if value is not None}
        # Proxmox VE allocates the volumes of pending mount points only now.
        created = volumes.create_volumes(host, vmid, values, undo, owner=id_map(changed.current).root)
        changes.put_pending(changed, vmid, created)
        to_free = changes.commit(changed, vmid, waiting)
        for nic in nics(changed.current.values):
            if nic.hwaddr is None:
                changed.current.values[nic.key] = nic.with_options(hwaddr=new_mac(host)).to_text()
        undo.pop_all()  # a write that reports an error may still have happened
    config.write(changed)
    volumes.free_volumes(host, to_free)


def try_apply_pending(config: ConfigStore, *, own_lock: str | None = None) -> None:
    """Apply pending changes unless the container is locked or quorum is lost; a failure is a warning.

    ``own_lock``: the value of ``lock`` that the caller's operation has set.
    """
    file = None
    with suppress(GuestError):  # the config has moved, or is gone
        file = config.read()
    if file is None or changes.SECTION not in file or file.current.values.get("lock") != own_lock:
        return
    try:
        if config.host.cfs.quorate():
            apply_pending(config, file)
    except GuestError as err:
        config.host.out.warning(f"the pending changes of CT {config.vmid} are not applied: {err}")
