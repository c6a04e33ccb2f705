"""The permission rule of operations on many guests."""

from __future__ import annotations

from quorate.schema import Named
from quorate.schema.permissions import Rights, Values


def on_all_guests(privilege: str) -> Named:
    """Require a privilege on /, or on each guest that the parameter ``vms`` names."""

    def is_granted(rights: Rights, values: Values) -> bool:
        vms = values.get("vms")
        paths = [f"/vms/{vmid}" for vmid in vms] if isinstance(vms, list) else []
        return rights.may("/", privilege) or (
            bool(paths) and all(rights.may(path, privilege) for path in paths)
        )

    text = f"{privilege} on /, or on /vms/ID for every guest in 'vms'"
    return Named(f"/, {privilege}", text, is_granted, frozenset({"vms"}))
