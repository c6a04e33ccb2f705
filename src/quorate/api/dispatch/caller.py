"""What the caller may do: the one answer to permission rules, and to handlers that leave out entries."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from quorate.access.directory import Directory, directory_of
from quorate.access.users import normalize_path
from quorate.schema import Context


@dataclass(frozen=True, slots=True)
class Caller:
    """A user or API token with its permissions (quorate.schema.permissions.Rights)."""

    directory: Directory
    user: str

    @classmethod
    def of(cls, ctx: Context) -> Caller:
        """Who calls an operation."""
        return cls(directory_of(ctx.settings), ctx.user)

    def may(self, path: str, *privileges: str) -> bool:
        normal = normalize_path(path)
        return normal is not None and self.directory.may(self.user, normal, *privileges)

    def guest_filter(self, privilege: str) -> Callable[[int], bool]:
        """Return `may` for VMIDs. Guests with the same pools and no ACL of their own share one evaluation."""
        users, pools = self.directory.users, dict[str, tuple[str, ...]]()
        for name, pool in users.pools.items():
            pools.update({vmid: (*pools.get(vmid, ()), name) for vmid in pool.vms})
        results: dict[object, bool] = {}

        def may(vmid: int) -> bool:
            path = f"/vms/{vmid}"
            key = path if path in users.acl else pools.get(str(vmid))
            if key not in results:
                results[key] = self.may(path, privilege)
            return results[key]

        return may

    def groups_of(self, userid: str) -> list[str]:
        return [name for name, group in self.directory.users.groups.items() if userid in group.users]
