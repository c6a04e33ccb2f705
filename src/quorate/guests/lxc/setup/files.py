"""The file interface of the setup, and the editing rules that all its steps share. Pure."""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, Protocol

from quorate.base.errors import QuorateError

BEGIN: Final = "# --- BEGIN PVE ---"
END: Final = "# --- END PVE ---"


class SetupError(QuorateError):
    """A step of the setup failed; the text names the file inside the container."""


class Kind(Enum):
    FILE = auto()
    DIRECTORY = auto()
    LINK = auto()
    OTHER = auto()


class Files(Protocol):
    """A container's files by absolute path. Methods raise SetupError."""

    def kind(self, path: str, *, follow: bool = True) -> Kind | None:
        """Return None if the path does not exist."""

    def read(self, path: str, limit: int | None = None) -> bytes | None:
        """Return a regular file's content, or its first ``limit`` bytes; None for anything else."""

    def link_target(self, path: str) -> str | None:
        """Return None unless the path is a symlink."""

    def names(self, directory: str) -> list[str]:
        """Return the sorted entries; none if the path is not a directory."""

    def write(self, path: str, content: bytes, mode: int | None) -> None:
        """Replace the path atomically. ``mode``: None keeps that of a regular file, else 0644."""

    def link(self, path: str, target: str) -> None:
        """Replace the path with a symlink atomically."""

    def remove(self, path: str) -> None: ...

    def make_directory(self, path: str, mode: int) -> None: ...


class Tree:
    """Edits `Files`: honors ``.pve-ignore.NAME``, creates parent directories, and skips needless writes."""

    def __init__(self, files: Files) -> None:
        self.files = files
        self.warnings: list[str] = []

    def exists(self, path: str) -> bool:
        return self.files.kind(path) is not None

    def is_directory(self, path: str) -> bool:
        return self.files.kind(path) is Kind.DIRECTORY

    def is_protected(self, path: str) -> bool:
        directory, _, name = path.rpartition("/")
        return self.files.kind(f"{directory}/.pve-ignore.{name}", follow=False) is not None

    def read(self, path: str) -> str | None:
        """Return a regular file's text; bytes that are not UTF-8 survive a write."""
        content = self.files.read(path)
        return None if content is None else content.decode("utf-8", "surrogateescape")

    def lines(self, path: str) -> list[str]:
        """Return the lines of a file that is about to be edited; none if it is missing or protected."""
        return [] if self.is_protected(path) else split_lines(self.read(path) or "")

    def write(self, path: str, text: str, mode: int | None = None) -> None:
        if self.is_protected(path):
            return
        content = text.encode("utf-8", "surrogateescape")
        is_file = self.files.kind(path, follow=False) is Kind.FILE
        if not is_file or self.files.read(path, len(content) + 1) != content:
            self.make_directory(path.rpartition("/")[0])
            self.files.write(path, content, mode)

    def write_lines(self, path: str, lines: list[str], mode: int | None = None) -> None:
        self.write(path, "".join(f"{line}\n" for line in lines), mode)

    def set_block(
        self, path: str, block: list[str], *, leading: bool = False, mode: int | None = None
    ) -> None:
        """Replace the file's block, or add one. An empty block is removed, and with it an empty file."""
        old = self.lines(path)
        if new := with_block(old, block, leading=leading):
            self.write_lines(path, new, mode)
        elif old:
            self.remove(path)

    def set_variable(self, path: str, name: str, value: str) -> None:
        """Set ``NAME=value`` in a file of shell variables."""
        old, assignment = self.lines(path), f"{name}={value}"
        new = [assignment if line.partition("=")[0].strip() == name else line for line in old]
        self.write_lines(path, new if assignment in new else [*new, assignment])

    def link(self, path: str, target: str) -> None:
        if not self.is_protected(path) and self.files.link_target(path) != target:
            self.make_directory(path.rpartition("/")[0])
            self.files.link(path, target)

    def remove(self, path: str) -> None:
        if not self.is_protected(path) and self.files.kind(path, follow=False) is not None:
            self.files.remove(path)

    def make_directory(self, path: str, mode: int = 0o755) -> None:
        if path and not self.is_directory(path):
            self.make_directory(path.rpartition("/")[0])
            self.files.make_directory(path, mode)


def split_lines(text: str) -> list[str]:
    """Split at line feeds only; `str.splitlines` also splits at form feeds and the like."""
    return text.removesuffix("\n").split("\n") if text else []


def split_block(lines: list[str]) -> tuple[list[str], list[str]] | None:
    """Return the lines before and after the block, or None if there is no complete block."""
    begin = None
    for number, line in enumerate(lines):
        if line.strip() == BEGIN:
            begin = number
        elif line.strip() == END and begin is not None:
            return lines[:begin], lines[number + 1 :]
    return None


def with_block(lines: list[str], block: list[str], *, leading: bool = False) -> list[str]:
    """Replace the block in place; without one, append it, or prepend it if ``leading``."""
    before, after = split_block(lines) or (([], lines) if leading else (lines, []))
    return [*before, *([BEGIN, *block, END] if block else []), *after]
