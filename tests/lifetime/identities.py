"""Rule 7: a guest has one identity, and each of its records is declared. No I/O."""

import re
from fnmatch import fnmatch

from quorate.cfs.guest_records.table import RECORDS
from tests.lifetime.model import ViolationError

LIST_FILES = (
    "find /etc/pve/ /var/lib/pve-manager /var/lib/vzdump /var/lib/quorate /var/log/pve -type f 2> /dev/null"
)
_NO_RECORDS = ("nodes/*/*/{vmid}.conf*", "firewall/{vmid}.fw", "/var/log/pve/tasks", "*.tmp*")


class Identities:
    def __init__(self):
        self._present, self._used = {}, set()

    def violations(self, identities):
        """Yield the VMID and the violation. ``identities``: of the guests that have one now."""
        before, self._present = self._present, identities
        for vmid, identity in identities.items():
            if before.get(vmid, identity) != identity:
                yield vmid, ViolationError(7, "its identity has changed")
            elif vmid not in before and identity in self._used:
                yield vmid, ViolationError(7, "it has the identity of another guest")
            self._used.add(identity)


def undeclared(paths, vmids):
    """Yield the files that are named after a guest, and have no row in the table of records."""
    for path in (each.removeprefix("/etc/pve/") for each in paths):
        for vmid in {*re.findall(r"\w+", path)} & {*vmids}:
            patterns = (
                each.format(vmid=vmid, node="*") for each in (*(row.path for row in RECORDS), *_NO_RECORDS)
            )
            if not any(fnmatch(path, each) or fnmatch(path, f"{each}/*") for each in patterns):
                yield path
