"""Deliberate differences from the original's API, each with its reason; `surface` describes the keys."""

DELIBERATE: dict[str, str] = {}


def _because(reason: str, *differences: str) -> None:
    DELIBERATE.update(dict.fromkeys(differences, reason))


def _in_vm_config(*differences: str) -> list[str]:
    """The same differences in all operations that take the options of a VM."""
    config = "/nodes/{node}/qemu/{vmid}/config"
    operations = ("POST /nodes/{node}/qemu", f"POST {config}", f"PUT {config}")
    return [f"{operation}: {difference}" for operation in operations for difference in differences]


# -- options of a VM ------------------------------------------------------------------------------------


# -- VM operations --------------------------------------------------------------------------------------


# -- storage content and mappings -----------------------------------------------------------------------


# -- access, cluster and nodes --------------------------------------------------------------------------
