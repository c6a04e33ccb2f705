"""Applies `storage.access` to API calls: in handlers with `authorize`, in declarations with `VolumeRule`."""

from __future__ import annotations

from quorate.api.dispatch.caller import Caller
from quorate.base.dataclass import dataclass
from quorate.schema import ApiError, Context
from quorate.schema.permissions import ROOT, Rights, Rule, Values
from quorate.storage.access import Access, missing_privilege


def authorize(ctx: Context, name: str, access: Access) -> None:
    """Raise ApiError 403 unless the caller may use the volume, storage or host path ``name``."""
    if ctx.user == ROOT:  # root's commands must work without a readable user.cfg
        return
    missing = missing_privilege(Caller.of(ctx), name, access)
    if missing is not None:
        raise ApiError(403, f"Permission check failed ({missing})")


def may_allocate_space(ctx: Context, storage: str) -> bool:
    return ctx.user == ROOT or missing_privilege(Caller.of(ctx), storage, Access.ALLOCATE) is None


@dataclass(frozen=True, slots=True)
class VolumeRule(Rule):
    """Authorizes the volume in the parameters ``storage`` and ``volume``; ``meaning`` is for the docs."""

    access: Access
    meaning: str

    def refusal(self, rights: Rights, values: Values) -> str | None:
        prefix = f"{values.get('storage')}:"
        return missing_privilege(rights, prefix + str(values.get("volume")).removeprefix(prefix), self.access)

    def parameters(self) -> frozenset[str]:
        return frozenset({"storage", "volume"})

    def text(self) -> str:
        return self.meaning

    def describe(self) -> dict[str, object]:
        return {"rule": "/storage/{storage}, Datastore.Allocate", "text": self.meaning}
