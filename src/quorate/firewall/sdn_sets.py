"""Reads the IP sets ``+sdn/NAME``. A cluster that uses none imports nothing for them."""

from __future__ import annotations

import re
from typing import Final

from quorate.base.errors import raising
from quorate.cfs.client import Cfs
from quorate.cfs.errors import CfsError
from quorate.config.fw.model import SdnSet

_REFERENCE: Final = re.compile(r"\+sdn/([\w-]+)")


def read_sets(cfs: Cfs) -> tuple[SdnSet, ...]:
    """Raises CfsError, also for a damaged file: the loaded rules then stay as they are."""
    if not cfs.exists("sdn/.running-config"):
        return ()
    from quorate.cfs.sdn.store import SdnStore
    from quorate.config.sdn.ipsets import ipsets
    from quorate.config.sdn.model import SdnError

    store = SdnStore(cfs)
    with raising(CfsError, SdnError):
        return tuple(ipsets(store.running(), store.ipam()))


def named_sets(*texts: str) -> set[str]:
    return {name.lower() for text in texts if "+sdn/" in text for name in _REFERENCE.findall(text)}


def sets_in(cfs: Cfs, *texts: str) -> tuple[SdnSet, ...]:
    """Return only the sets that these files name, so that other guests' addresses cause no reload."""
    names = named_sets(*texts)
    return tuple(each for each in read_sets(cfs) if each.name in names) if names else ()
