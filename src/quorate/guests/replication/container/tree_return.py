"""Gives a container that returns from another site its datasets and subvolumes back."""

from __future__ import annotations

from functools import partial

from quorate.base.errors import QuorateError
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config.options import UNUSED
from quorate.guests.lxc.disks.volumes import attached_volumes, volume_at, with_real_size
from quorate.guests.replication.container.tree_images import TreeImage, recorded_images


def return_to_trees(config: ConfigStore) -> None:
    """Unpack each attached image. If that fails, the container runs from the image, which is complete.

    Hold `excluding_site_runs`. Raises QuorateError.
    """
    host = config.host
    for image in recorded_images(host, config.vmid):
        values = config.read().current.values
        if image.volid not in attached_volumes(values).values():
            continue
        try:
            if image.tree not in (values.get(key) for key in UNUSED):
                raise GuestError("it is no longer an unused volume of the container")
            image.unpack(partial(_attach_tree, config, image))
        except QuorateError as err:
            if image.volid not in attached_volumes(config.read().current.values).values():
                raise
            host.out.warning(
                f"CT {config.vmid} continues on the image '{image.volid}', since its files cannot be copied"
                f" back into '{image.tree}', which is now outdated: {err}"
            )
            image.forget()


def _attach_tree(config: ConfigStore, image: TreeImage) -> None:
    with config.opened(skiplock=True) as file:
        values = file.current.values
        for key, volid in attached_volumes(values).items():
            if volid == image.volid:
                point = volume_at(values, key).with_options(image.tree)
                values[key] = with_real_size(config.host, point).to_text()
        for key in [key for key in UNUSED if values.get(key) == image.tree]:
            del values[key]
        config.write(file)
