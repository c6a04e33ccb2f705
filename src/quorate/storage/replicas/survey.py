"""Reads the records of many guests without locks. Each storage is activated and listed only once."""

from __future__ import annotations

from collections.abc import Callable

from quorate.node.host import Host
from quorate.storage.backends.block import BlockDriver
from quorate.storage.driver import Driver
from quorate.storage.names import StorageError, VolumeMissingError
from quorate.storage.replicas.files import LocalDirectory
from quorate.storage.replicas.local import LocalVolumes
from quorate.storage.replicas.paths import durable_directory, runtime_directory
from quorate.storage.replicas.store import Store


class Survey:
    """Describes one moment; use a new one for the next. Methods raise StorageError."""

    def __init__(self, host: Host, driver_of: Callable[[str], Driver]) -> None:
        self._host, self._driver_of = host, driver_of
        self._drivers: dict[str, Driver] = {}
        self._failed: dict[str, str] = {}
        self._sizes: dict[str, dict[str, int]] = {}

    def store(self, vmid: int) -> Store:
        """Return a guest's store, loaded."""
        settings = self._host.settings
        directory = LocalDirectory(
            durable_directory(settings, vmid), runtime_directory(settings, vmid) / "lock"
        )
        store = Store(directory, _ListedVolumes(vmid, self))
        store.load()
        return store

    def driver(self, storage: str) -> Driver:
        """Return the driver of an active storage. One that has failed is not tried again."""
        if storage in self._failed:
            raise StorageError(self._failed[storage])
        if storage not in self._drivers:
            try:
                (driver := self._driver_of(storage)).activate()
                if isinstance(driver, BlockDriver):
                    self._sizes[storage] = {
                        driver.parse_name(str(each["volid"]).partition(":")[2]).file: int(str(each["size"]))
                        for each in driver.list_volumes(None)
                    }
            except StorageError as err:
                self._failed[storage] = str(err)
                raise
            self._drivers[storage] = driver
        return self._drivers[storage]

    def listed_sizes(self, storage: str) -> dict[str, int] | None:
        """Return the sizes by `VolumeName.file` if the storage needs a tool for each query."""
        return self._sizes.get(storage)


class _ListedVolumes(LocalVolumes):
    def __init__(self, vmid: int, survey: Survey) -> None:
        super().__init__(vmid, survey.driver)
        self._survey = survey

    def size(self, volid: str) -> int:
        driver, volume = self._resolve(volid)
        if (sizes := self._survey.listed_sizes(driver.name)) is None:
            return super().size(volid)
        if volume.file not in sizes:
            raise VolumeMissingError(f"volume '{volid}' does not exist")
        return sizes[volume.file]

    def _activate(self, storage: str) -> Driver:
        return self._survey.driver(storage)
