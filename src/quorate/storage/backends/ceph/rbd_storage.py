"""A storage of type ``rbd`` as a whole: its keys, its pool and the identity of that pool."""

from __future__ import annotations

import uuid
from collections.abc import Mapping
from functools import cached_property

from quorate.storage.backends.block import BlockDriver
from quorate.storage.backends.ceph.client import DEFAULT_POOL, parse_monitors, storage_client
from quorate.storage.backends.ceph.guest_key import GuestAccess
from quorate.storage.backends.ceph.keys import CephKeys
from quorate.storage.backends.ceph.rbd_kernel import KernelImage
from quorate.storage.backends.ceph.rbd_pool import Pool
from quorate.storage.identity import ceph_pool
from quorate.storage.names import (
    StorageError,
)
from quorate.storage.tools import require_tool


class RbdStorage(BlockDriver):
    """The part of the driver that touches no volume."""

    def on_add(self, secrets: Mapping[str, str]) -> Mapping[str, str]:
        self._keys.add(secrets)
        if self.storage.is_for(self.host.node):
            self.activate()
            self._pool.names()
            if "krbd" not in self.storage.options and self._kernel_can_keep_key():
                self.host.out.line(
                    f"storage '{self.name}' gets 'krbd 1', since its user may not create a key for each VM"
                )
                return {"krbd": "1"}
        return {}

    def check_options(self) -> None:
        parse_monitors(str(self.storage.options.get("monhost", "")))

    def on_change(self, secrets: Mapping[str, str]) -> None:
        self._keys.change(secrets)

    def on_remove(self) -> None:
        self._keys.remove()

    def secret_files(self) -> tuple[str, ...]:
        return self._keys.written_files()

    def activate(self) -> None:
        self._connect()
        ceph_pool.verify(self.host, self.name, self.storage, fresh=False)

    def accept_identity(self) -> None:
        self._connect()
        ceph_pool.accept(self.host, self.name, self.storage)

    def check_serving(self) -> None:
        self._connect()
        ceph_pool.verify(self.host, self.name, self.storage, fresh=True)
        self._pool.names()

    @property
    def guest_access(self) -> GuestAccess:
        """Manages the keys of confined VMs."""
        return GuestAccess(self.host, self._pool)

    def _connect(self) -> None:
        require_tool("rbd", f"unable to activate storage '{self.name}'")
        self._keys.check_online()
        if self.host.cfs.quorate():
            self._keys.publish_keyring()

    def _kernel_can_keep_key(self) -> bool:
        """Return whether QEMU would get the key of the whole pool, and this kernel maps the pool's images."""
        try:
            if not self.guest_access.shares_storage_key():
                return False
            self._try_mapping()
        except StorageError as err:
            self.host.out.warning(f"VMs may get the key of the whole pool, since 'krbd' is not set: {err}")
            return False
        return True

    def _try_mapping(self) -> None:
        pool, image = self._pool, f"quorate-probe-{uuid.uuid4()}"
        kernel = self._kernel_image(image, None)
        pool.change("create", image, "create", "--size", "1", *self._data_pool, pool.spec(image))
        try:
            kernel.map(rxbounce=True)
        finally:
            kernel.unmap()
            pool.change("delete", image, "rm", pool.spec(image))

    @cached_property
    def _keys(self) -> CephKeys:
        return CephKeys(self.name, self.storage, self.host)

    @property
    def _pool(self) -> Pool:
        return Pool(
            client=storage_client(self.name, self.storage, self.host.settings),
            storage=self.name,
            name=str(self.storage.options.get("pool", DEFAULT_POOL)),
            namespace=str(self.storage.options.get("namespace", "")),
        )

    @property
    def _krbd(self) -> bool:
        return bool(self.storage.options.get("krbd"))

    @property
    def _data_pool(self) -> list[str]:
        options = self.storage.options
        return ["--data-pool", str(options["data-pool"])] if "data-pool" in options else []

    def _kernel_image(self, image: str, snapshot: str | None) -> KernelImage:
        pool = self._pool
        return KernelImage(
            host=self.host,
            client=pool.client,
            storage=self.name,
            pool=pool.name,
            namespace=pool.namespace,
            image=image,
            snapshot=snapshot,
        )
