"""A CD image with a few small files, as guests read it at their first start."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from io import BytesIO
from typing import Final

LEVEL: Final = 3
"""The highest ISO 9660 level that all readers support."""


def disc_image(label: str, files: Mapping[str, bytes]) -> bytes:
    """``files`` by path: ``openstack/latest/user_data``. Readers of Joliet and Rock Ridge see these names."""
    from pycdlib import PyCdlib  # most commands need no disc

    image = BytesIO()
    with closing(PyCdlib()) as disc:
        disc.new(interchange_level=LEVEL, vol_ident=label, joliet=3, rock_ridge="1.09")
        for path in sorted({above for file in files for above in _above(file)}):
            disc.add_directory(_plain(path), rr_name=path.rpartition("/")[2], joliet_path=f"/{path}")
        for path, content in sorted(files.items()):
            name, plain = path.rpartition("/")[2], _plain(path, is_file=True)
            disc.add_fp(BytesIO(content), len(content), plain, rr_name=name, joliet_path=f"/{path}")
        disc.write_fp(image)
    return image.getvalue()


def _above(path: str) -> list[str]:
    """List a file's parent directories."""
    parts = path.split("/")[:-1]
    return ["/".join(parts[:length]) for length in range(1, len(parts) + 1)]


def _plain(path: str, *, is_file: bool = False) -> str:
    """Return the name for readers that support only upper case."""
    from pycdlib.utils import mangle_dir_for_iso9660, mangle_file_for_iso9660

    *parts, last = path.split("/")
    name = ".".join(mangle_file_for_iso9660(last, LEVEL)) if is_file else mangle_dir_for_iso9660(last, LEVEL)
    return "/".join(["", *(mangle_dir_for_iso9660(part, LEVEL) for part in parts), name])
