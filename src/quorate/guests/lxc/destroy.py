"""Destroys a container with the volumes that it owns. Raises GuestError."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import suppress

from quorate.config.guest import GuestFile
from quorate.guests.core import lifecycle
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.disks import volumes
from quorate.guests.lxc.disks.mounts import unmount_all
from quorate.guests.lxc.run import output_log, paths
from quorate.guests.lxc.run.runtime import is_running
from quorate.node.host import Host
from quorate.storage.names import guest_of


def destroy(
    host: Host,
    vmid: int,
    *,
    unreferenced: bool = False,
    force: bool = False,
    forget: Callable[[], None] = lambda: None,
    may_use: Callable[[str], bool] = lambda _: True,
) -> None:
    """Remove a stopped container. An interrupted run can be repeated.

    ``unreferenced``: also volumes with its VMID that the config does not name, on the storages that
    ``may_use`` accepts. ``force``: even if some volumes cannot be deleted. ``forget`` removes it from other
    config files.
    """
    config = ConfigStore(host, vmid, "lxc")
    with config.opened(skiplock=True) as file:
        check_removable(config, file)
        unmount_all(host, vmid, strict=True)  # what a crash or a killed task left
        owned = owned_volumes(vmid, file)
        lifecycle.check_unneeded(config, file, owned, is_strict=not force)
        if unreferenced:
            owned = lifecycle.with_unreferenced(config, volumes.CONTENT, owned, may_use)

        def free() -> None:
            remaining = volumes.free_volumes(host, owned)
            if not force:
                lifecycle.require_freed(config, remaining)
            _remove_runtime_files(host, vmid)
            with volumes.failing():
                output_log.discard(host.settings, vmid)

        lifecycle.remove_guest(config, owned, free=free, forget=forget)


def check_removable(config: ConfigStore, file: GuestFile, *, may_run: bool = False) -> None:
    """Refuse a container that is locked, protected or running. ``may_run``: the caller will stop it."""
    # Creating and destroying hold the node's lock, so whoever gets that finds them interrupted.
    if file.current.values.get("lock") not in lifecycle.INTERRUPTED:
        config.check_lock(file)
    lifecycle.check_unneeded(config, file, ())
    if not may_run and is_running(config.host.settings, config.vmid):
        raise GuestError(f"unable to destroy CT {config.vmid} - container is running")


def owned_volumes(vmid: int, file: GuestFile) -> list[str]:
    """List the volumes of all sections whose names carry the container's VMID."""
    sections = (file.current, *(file[name] for name in file))
    named = {volume.volid for section in sections for volume in volumes.guest_volumes(section.values)}
    return sorted(volid for volid in named if guest_of(volid) == vmid and ":backup/" not in volid)


def _remove_runtime_files(host: Host, vmid: int) -> None:
    """Never descend into the root's mount point, in case something is mounted there after all."""
    directory = paths.directory(host.settings, vmid)
    with suppress(OSError):
        for path in directory.iterdir():
            path.rmdir() if path.is_dir() and not path.is_symlink() else path.unlink()
        directory.rmdir()
    shutil.rmtree(paths.run_directory(host.settings, vmid), ignore_errors=True)
