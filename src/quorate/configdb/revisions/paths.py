"""Declares which paths of /etc/pve have a history, and whose they are. A directory ends in a slash. Pure."""

from __future__ import annotations

import re
from typing import Final

_MACHINE_STATE: Final = r"""
    (?: priv/(?:ceph-guests|lock|jobs|upgrades|pool-identities) | ha/(?:timers|recovered|powered-off)
      | backup-(?:owners|postponed) | cloud-init | confinement/(?:images|nodes) | loose-volumes | pool-usage
      | live-restores
      | recovery | detached-disks | former-pools | replica-(?:losses|marks) | revived
      | sites/(?:guests|points|rewinds|writers) | storage-identity
      | nodes/[^/]+/(?:replicas|left-disks|left-snapshots|released-volumes|restoring|storage-identity) )/.*
    | backup-status/(?![0-9]+\.origin$).*
    | ha/(?:manager_status|crm_commands|disarmed-for-rename)
    | nodes/[^/]+/(?:lrm_status|ha_leaving|ha_timer_pauses|last_reset|fence_proofs)
    | nodes/[^/]+/(?:restore-test|drain)\.json
    | (?:nodes/[^/]+/)?cluster-shutdown\.json
    | priv/(?:authkey\.key|tfa-attempts\.json|upgrade(?:-plan)?\.json|pve-root-ca\.srl|realm/.*\.ambiguous)
    | priv/realm/.*\.owners
    | priv/(?:external-logins|openid-logins|secret-renewal)\.json
    | sites/serial
    | sdn/(?:\.lock|pve-ipam-state\.json|mac-cache\.json)
    | authkey\.pub(?:\.old)? | health-notified\.json | deleted-users\.json | corosync\.conf\.new
"""
_TEMPORARY: Final = r".*\.tmp\.[0-9]+(?:-[0-9]+)? | (?:.*/)?(?:sed[A-Za-z0-9]{6}|\.[^/]+\.sw[a-px]x?|4913)"
"""Those of our own programs and of Proxmox VE, ``sed -i`` and editors."""
_LEFT_OUT: Final = re.compile(f"{_MACHINE_STATE}|{_TEMPORARY}", re.VERBOSE | re.DOTALL)
_SECRET: Final = re.compile(
    r"(?:nodes/[^/]+/)?priv/.*|.*(?:\.(?:key|keyring|pw|enc|secret)\b|\b(?:shadow|token|tfa)\.cfg)[^/]*",
    re.DOTALL,
)
_CONFIG: Final = re.compile(r"nodes/([^/]+)/(qemu-server|lxc)/([1-9][0-9]{0,9})\.conf")
_OF_GUEST: Final = re.compile(
    r"firewall/([0-9]{1,10})\.fw|protection/([0-9]{1,10})\.json|confinement/([0-9]{1,10})"
)


def is_recorded(path: str) -> bool:
    return _LEFT_OUT.fullmatch(path) is None


def is_secret(path: str) -> bool:
    """Such a file's content is never displayed, and expires early."""
    return _SECRET.fullmatch(path) is not None


def is_identity(path: str) -> bool:
    """A guest's identity is not listed. It is recorded so that it returns with a restored config."""
    return path.startswith("backup-status/")


def guest_config(path: str) -> tuple[str, str, int] | None:
    """Return the node, the guest type and the VMID."""
    match = _CONFIG.fullmatch(path)
    return (match[1], match[2].removesuffix("-server"), int(match[3])) if match else None


def guest_of(path: str) -> int | None:
    match = _CONFIG.fullmatch(path) or _OF_GUEST.fullmatch(path)
    return int(match[match.lastindex or 0]) if match else None


def recorded_name(path: str) -> str:
    """Return a path as the history has it: bytes that are not UTF-8 are escaped."""
    return path.encode(errors="surrogateescape").decode(errors="backslashreplace")


def stored_name(path: str) -> str:
    """Reverse `recorded_name`."""
    return re.sub(r"\\x([89a-f][0-9a-f])", lambda match: chr(0xDC00 + int(match[1], 16)), path)
