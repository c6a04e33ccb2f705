"""Released functions for secrets and permissions that quorate no longer calls."""

from __future__ import annotations

from quorate.schema.permissions import Rights
from quorate.storage.access import Access, missing_privilege


def format_shadow(hashes: dict[str, str]) -> str:
    return "".join(f"{name}:{value}:\n" for name, value in sorted(hashes.items()))


def format_token_secrets(stored: dict[str, str]) -> str:
    return "".join(f"{token} {secret}\n" for token, secret in sorted(stored.items()))


def may_read(caller: Rights, storage: str, content: str, owner: int | None) -> bool:
    """Return whether the caller may read volumes of this content type that belong to guest ``owner``."""
    disk = f"{owner}/any.raw"
    examples = {
        "images": disk,
        "rootdir": disk,
        "backup": f"backup/vzdump-qemu-{owner}-1970_01_01-00_00_00.vma",
        "iso": "iso/any.iso",
        "vztmpl": "vztmpl/any.tar",
        "import": "import/any.raw",
    }
    name = examples.get(content, f"{content}/any")
    return missing_privilege(caller, f"{storage}:{name}", Access.READ) is None
