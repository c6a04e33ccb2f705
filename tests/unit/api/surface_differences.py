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

_because(
    "QEMU cannot start with a value outside this range",
    *_in_vm_config(*(f"{name}: maximum" for name in ("cores", "smp", "sockets", "vcpus"))),
    *_in_vm_config("cpu.guest-phys-bits: maximum", "cpu.guest-phys-bits: minimum"),
)
_because(
    "the released version accepted any word", *_in_vm_config("efidisk0.ms-cert: unchecked", "lock: unchecked")
)
_because(
    "stored as it is sent, so that clients read back no difference; the file cannot hold NUL",
    *_in_vm_config("nameserver: list"),
)


# -- VM operations --------------------------------------------------------------------------------------


# -- storage content and mappings -----------------------------------------------------------------------


# -- access, cluster and nodes --------------------------------------------------------------------------
