"""The released commits, and the directories that record their interfaces."""

from pathlib import Path

_VECTORS = Path(__file__).parents[2] / "vectors/released"
RELEASES = {
    "2ca0d1c": _VECTORS,
    **{commit: _VECTORS / commit for commit in ("824094b", "d0239d2", "366af23", "68e9791")},
}
