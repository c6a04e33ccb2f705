"""Keeps the host's LVM out of guests' disks, by a ``global_filter`` in its configuration.

LVM has no directory for drop-ins, so the patterns go into the file that sets the filter. They follow the
administrator's own, which therefore win. Everything is added as marked blocks; deleting those restores the
file byte for byte, which debian/postrm does as well.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.durable import write_file
from quorate.base.errors import QuorateError
from quorate.node.host import Host

FILES: Final = ("/etc/lvm/lvmlocal.conf", "/etc/lvm/lvm.conf")
"""The first overrides the second."""
GUEST_LUN_DIRECTORY: Final = "quorate-guest-luns"
"""Below /dev; `GUEST_LUN_RULES` links the iSCSI LUNs of guests there."""
GUEST_LUN_RULES: Final = "/etc/udev/rules.d/63-quorate-guest-luns.rules"
"""After the rules that create /dev/disk/by-id, and before those of mdadm, btrfs and LVM."""
DEVICE_KINDS: Final = ("zd", "rbd", "nbd")
"""Kernel names of ZFS volumes, RBD images and network block devices."""
OTHER_PATTERNS: Final = (
    f"r|^/dev/{GUEST_LUN_DIRECTORY}/|",
    "r|^/dev/[^/]+/(snap_)?(vm|base)-[0-9]+-|",  # matters only with scan_lvs = 1
)

_BEGIN: Final = "# BEGIN quorate: ignore the disks of guests"
_END: Final = "# END quorate"
_BLOCK: Final = re.compile(r"\n# BEGIN quorate:.*?\n# END quorate\n", re.DOTALL)
_TOKEN: Final = re.compile(r"""#[^\n]*|"(?:[^"\\]|\\.)*"|'[^']*'|[{}\[\],=]|[^\s#"'{}\[\],=]+""")


class FilterError(ValueError, QuorateError):
    """The patterns cannot be added; the text says why."""


class Setting(NamedTuple):
    """``global_filter`` in a file: its patterns, and the span of its value."""

    patterns: list[str]
    start: int
    end: int


def device_pattern(kind: str) -> str:
    return f"r|^/dev/{kind}[0-9]|"


def install_filter(host: Host) -> None:
    """Add the patterns if LVM is installed, and report problems without raising. Idempotent."""
    try:
        texts = read_files(host)
        if not texts:
            return
        used = [kind for kind in DEVICE_KINDS if _holds_open_volume(host, kind)]
        for kind in used:
            host.out.error(
                f"this host uses logical volumes on /dev/{kind}*: LVM keeps scanning those devices"
            )
        patterns = [*(device_pattern(kind) for kind in DEVICE_KINDS if kind not in used), *OTHER_PATTERNS]
        wanted = {path: without_patterns(text) for path, text in texts.items()}
        target = next((path for path, text in wanted.items() if find_setting(text)), list(wanted)[-1])
        wanted[target] = with_patterns(wanted[target], patterns)
        for path in (path for path in wanted if wanted[path] != texts[path]):
            _replace(path, wanted[path])
        if wanted[target] != texts[target]:
            host.out.line(f"'{target}' now has a global_filter that keeps LVM out of guests' disks")
    except (OSError, FilterError) as err:
        host.out.error(f"unable to keep LVM out of guests' disks: {err}")


def remove_filter(host: Host) -> None:
    """Undo `install_filter`, and delete the udev rule for guests' LUNs. Raises OSError."""
    for path, text in read_files(host).items():
        if without_patterns(text) != text:
            _replace(path, without_patterns(text))
    host.settings.at(GUEST_LUN_RULES).unlink(missing_ok=True)


def read_files(host: Host) -> dict[Path, str]:
    """Return those of `FILES` that exist. Raises OSError."""
    paths = filter(Path.exists, map(host.settings.at, FILES))
    return {path: path.read_bytes().decode("utf-8", "surrogateescape") for path in paths}


def without_patterns(text: str) -> str:
    return _BLOCK.sub("", text)


def with_patterns(text: str, patterns: Sequence[str]) -> str:
    """Return a configuration whose ``global_filter`` ends with the patterns. Raises FilterError."""
    listed = ", ".join(f'"{pattern}"' for pattern in patterns)
    setting = find_setting(text)
    if setting is None:
        return text + _block(f"devices {{\n\tglobal_filter = [ {listed} ]\n}}")
    before, value, after = text[: setting.start], text[setting.start : setting.end], text[setting.end :]
    if not value.startswith("["):  # a single pattern needs no brackets
        return before + _block("\t[") + value + _block(f"\t, {listed} ]") + after
    last = [token for token in _TOKEN.findall(value[:-1]) if not token.startswith("#")][-1]
    return before + value[:-1] + _block(f"\t{'' if last in '[,' else ', '}{listed}") + "]" + after


def find_setting(text: str) -> Setting | None:
    """Return the first ``devices/global_filter``, which is the one that LVM uses. Raises FilterError."""
    tokens = [match for match in _TOKEN.finditer(text) if not match[0].startswith("#")]
    words, sections = [match[0] for match in tokens], []
    for index, word in enumerate(words):
        if word == "{":
            sections.append(words[index - 1].strip("\"'"))
        elif word == "}":
            sections = sections[:-1]
        elif word == "=" and "/".join([*sections, words[index - 1]]) == "devices/global_filter":
            first = last = index + 1
            if words[first : first + 1] == ["["]:
                last = words.index("]", first) if "]" in words[first:] else len(words)
            if last >= len(words):
                raise FilterError("the value of global_filter is incomplete")
            patterns = [word[1:-1] for word in words[first : last + 1] if word[0] in "\"'"]
            return Setting(patterns, tokens[first].start(), tokens[last].end())
    if sections:
        raise FilterError(f"the section '{sections[-1]}' of LVM's configuration is not closed")
    return None


def _block(content: str) -> str:
    return f"\n{_BEGIN}\n{content}\n{_END}\n"


def _replace(path: Path, text: str) -> None:
    mode = stat.S_IMODE(path.stat().st_mode)
    write_file(path.resolve(), text.encode("utf-8", "surrogateescape"), mode=mode)


def _holds_open_volume(host: Host, kind: str) -> bool:
    """Return whether the host itself depends on such a device. A guest's volumes are never open."""
    devices = host.settings.at("/sys/class/block")
    for holder in devices.glob(f"{kind}[0-9]*/holders/dm-*"):
        if (holder / "dm/uuid").read_text().startswith("LVM-"):
            argv = ["dmsetup", "info", "--columns", "--noheadings", "-o", "open"]
            if host.run([*argv, (holder / "dm/name").read_text().strip()], check=False).stdout.strip() != "0":
                return True
    return False
