"""Which shards have passed on which code: the records in tests/passed, and the progress of unfinished ones.

Code is identified by its content, so a record stays valid when commits are rebased.
"""

from __future__ import annotations

import hashlib
import json
import re
import subprocess
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from lab.errors import LabError
from lab.record import write_atomically
from lab.roots.releases import own_suite
from lab.testrun.plan import Plan, Shard

PASSED = "tests/passed"
PROGRESS = "artifacts/shards"
NOT_CODE = (f"{PASSED}/", "tests/durations.json")
_IMPORT = re.compile(r"^ *from (tests[\w.]*) import (\([^)]*\)|.*)", re.MULTILINE)


class Tree:
    """The content of a clone at one moment. Raises LabError if it is no Git clone."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.commit = self._git("rev-parse", "HEAD").strip()
        entries = (line.split("\t", 1) for line in self._git("ls-files", "-sz").split("\0")[:-1])
        self._blobs = {path: fields.split()[1] for fields, path in entries}
        status = self._git("status", "--porcelain", "-z", "--no-renames", "--untracked-files=all")
        self.changed = [line[3:] for line in status.split("\0")[:-1] if not line[3:].startswith(NOT_CODE)]
        for path in self.changed:
            content = (root / path).read_bytes() if (root / path).is_file() else b"removed"
            self._blobs[path] = hashlib.sha1(b"blob %d\0%b" % (len(content), content)).hexdigest()

    def digest(self, paths: Iterable[str]) -> str:
        """Hash these files and directories."""
        prefixes = tuple(f"{path}/" for path in paths)
        chosen = sorted(entry for entry in self._blobs.items() if f"{entry[0]}/".startswith(prefixes))
        return hashlib.sha256(repr(chosen).encode()).hexdigest()[:16]

    def with_helpers(self, file: str) -> list[str]:
        """List a test file, its conftest.py files, and all that they import from tests/."""
        files = [file, *self._blobs.keys() & {f"{parent}/conftest.py" for parent in Path(file).parents}]
        for each in files:
            text = (self.root / each).read_text() if (self.root / each).exists() else ""
            for module, names in _IMPORT.findall(text):
                path = module.replace(".", "/")
                candidates = {f"{path}.py", *(f"{path}/{name}.py" for name in re.findall(r"\w+", names))}
                files += (candidates & self._blobs.keys()).difference(files)
        return files

    def _git(self, *argv: str) -> str:
        done = subprocess.run(["git", *argv], cwd=self.root, capture_output=True, text=True, check=False)
        if done.returncode:
            raise LabError(f"Shards need a Git clone, but 'git {argv[0]}' failed: {done.stderr.strip()}")
        return done.stdout


class ShardResult:
    """The results of one shard on one release."""

    def __init__(self, plan: Plan, shard: Shard, release: str, tree: Tree) -> None:
        self.shard, self.release = shard, release
        self.name = shard.name if release == "bookworm" else f"{shard.name}@{release}"
        self.files = plan.files_of(shard)
        if release != own_suite():  # the others use the machine's programs, and would show nothing new
            self.files = [file for file in self.files if not file.startswith("tests/real/")] or self.files
        self._plan = plan
        self._code = {file: self._fingerprint(tree, file) for file in self.files}
        self._record = plan.root / PASSED / f"{self.name}.json"
        self._progress = plan.root / PROGRESS / f"{self.name}.json"

    def record(self) -> dict[str, Any]:
        """Return the last complete pass; empty if there was none."""
        return _read(self._record)

    def state(self) -> str:
        if not (record := self.record()):
            return "never passed"
        code = {file: run["code"] for file, run in record["files"].items()}
        if code == self._code and self._has_failure():
            return "failing"
        return "current" if code == self._code else "stale"

    def remaining(self) -> list[str]:
        """List the files that the unfinished run has not passed on the present code."""
        runs = self._runs()
        return [file for file in self.files if "seconds" not in runs.get(file, {})]

    def seed_to_repeat(self, file: str) -> int | None:
        """Return the seed with which the file failed last. Another one could hide the failure."""
        run = _read(self._progress).get(file, {})
        return None if "seconds" in run else run.get("seed")

    def add(self, file: str, *, passed: bool, seconds: float, seed: int) -> None:
        """Save the outcome of a file. A pass does not count if its code changed while it ran."""
        if passed and self._fingerprint(Tree(self._plan.root), file) != self._code[file]:
            return
        run: dict[str, Any] = {"code": self._code[file], "seed": seed}
        if failures := self._runs().get(file, {}).get("failures", 0) + (not passed):
            run["failures"] = failures
        if passed:
            run["seconds"] = round(seconds)
        _write(self._progress, _read(self._progress) | {file: run})

    def finish(self) -> str | None:
        """Write the record if every file has passed on a clean tree; otherwise return why not."""
        if remaining := self.remaining():
            return f"{len(remaining)} of {len(self.files)} files have not passed"
        tree = Tree(self._plan.root)
        if tree.changed:
            return f"{tree.changed[0]} is not committed; commit it and repeat this command"
        if any(self._fingerprint(tree, file) != code for file, code in self._code.items()):
            return "the code changed during the run"
        date = time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime())
        _write(self._record, {"commit": tree.commit, "date": date, "files": self._runs()})
        self._progress.unlink()
        return None

    def _has_failure(self) -> bool:
        return any("seconds" not in run for run in self._runs().values())

    def _runs(self) -> dict[str, Any]:
        return {
            file: run for file, run in _read(self._progress).items() if run["code"] == self._code.get(file)
        }

    def _fingerprint(self, tree: Tree, file: str) -> str:
        """Hash the covered paths, the test's own code, and the patterns that choose its tests."""
        groups = {"core": self._plan.core} | {name: each.tests for name, each in self._plan.shards.items()}
        choice = sorted(
            (name, pattern.test)
            for name, patterns in groups.items()
            for pattern in patterns
            if pattern.matches(file, pattern.test)
        )
        content = tree.digest([*self.shard.covers, *tree.with_helpers(file)])
        return hashlib.sha256(f"{content} {choice}".encode()).hexdigest()[:16]


def _read(path: Path) -> dict[str, Any]:
    try:
        return dict(json.loads(path.read_text()))
    except FileNotFoundError:
        return {}
    except ValueError as error:
        raise LabError(f"Cannot read {path}: {error}. Delete it and run the shard again.") from error


def _write(path: Path, data: dict[str, Any]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, json.dumps(data, indent=1, sort_keys=True) + "\n")
