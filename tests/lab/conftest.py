"""Fixtures for tests on several nodes: labs, clusters, and journals that must stay free of complaints.

A module that wants a cluster of its own size for all its tests defines it so::

    @pytest.fixture(scope="module")
    def cluster(laboratories):
        with laboratories.cluster(nodes=5, links=2) as lab:
            yield lab
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Generator, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from lab import Lab
from lab.alone import alone
from lab.cluster import form_cluster, wait_api, wait_mounted, wait_started
from lab.errors import LabError
from lab.handmade import TEST_TOKEN
from lab.journals import Announcements, Complaint, JournalWatch
from lab.laboratory import CHEAP_SSH
from lab.roots.layer import ROOT
from lab.roots.node_python import prepare_python
from lab.roots.releases import node_suite, own_suite
from lab.storage.disks import keep_disks, put_disks
from lab.testrun.pool import KEPT_DISKS
from tests.conftest import RETRIED_SETUP

os.environ.setdefault(CHEAP_SSH, "1")

ARTIFACTS = Path(__file__).resolve().parents[2] / "artifacts/lab"
NEW_NODES = 3
"""So many nodes without a cluster are kept. Further ones generate their keys at boot."""
KEPT = {("lab", 1, 2), ("lab", 1, 3), ("demo", 1, 3)}
"""Clusters (name, links, size) from which several modules start. Keeping one costs a boot of its nodes."""
TEST_SECONDS = 600
"""Limit for a test with its fixtures: joins on a busy machine take their time."""
STEADY_TOKEN = 3000
"""ms, Corosync's default: for tests that lose no node. A busy machine can miss the shorter TEST_TOKEN."""

_retried: list[str] = []
"""Errors of lab set-ups that were retried and are not reported yet."""


class Laboratories:
    """Makes labs, and remembers those that are up so that their journals can be watched.

    ``kept``: where the workers of a run keep the disks of nodes, so that their keys are made once, and each
    kind of cluster is formed once.
    """

    def __init__(self, kept: Path | None = None) -> None:
        self._kept = kept
        self._watches: list[JournalWatch] = []
        self._complaints: list[Complaint] = []
        self._last_journals: dict[str, str] = {}

    @contextmanager
    def lab(
        self, *, nodes: int = 3, links: int = 1, boot: list[str] | None = None, **options: Any
    ) -> Iterator[Lab]:
        """Booted nodes without a cluster (``boot``: only these are on; ``options``: those of `Lab`)."""
        if self._kept and boot is None and not options:
            disks = self._disks("new", NEW_NODES, lambda: self._lab(nodes=NEW_NODES))
            with self._started(disks, nodes=nodes, links=links) as lab:
                yield lab
        else:
            with self._lab(nodes=nodes, links=links, boot=boot, **options) as lab:
                yield lab

    @contextmanager
    def cluster(
        self,
        *,
        nodes: int = 3,
        links: int = 1,
        members: int | None = None,
        cluster_links: int | None = None,
        token: int | None = TEST_TOKEN,
        name: str = "lab",
        **options: Any,
    ) -> Iterator[Lab]:
        """Nodes that formed a cluster by pvecm, with a short totem token (None: the default one).

        ``members``: how many of them, from n1 on; ``cluster_links``: on how many links (None: on all). It may
        have been formed for another test, and have been off since. ``options``: those of `Lab`, such as
        ``kernel``; such a cluster is always formed from scratch.
        """
        size, used = members or nodes, cluster_links or links

        @contextmanager
        def formed(nodes: int = size, links: int = used) -> Iterator[Lab]:
            with self.lab(nodes=nodes, links=links, **options) as lab:
                form_cluster(
                    lab, lab.record.node_names()[:size], cluster=name, links=used, token=token, resting=True
                )
                yield lab

        if self._kept and not options and (name, used, size) in KEPT:
            disks = self._disks(f"{name}-{token}-on-{used}", size, formed)
            with self._started(disks, nodes=nodes, links=links) as lab:
                wait_started(lab.nodes[:size])
                yield lab
        else:
            with formed(nodes, links) as lab:
                yield lab

    @contextmanager
    def _lab(self, **options: Any) -> Iterator[Lab]:
        with ExitStack() as stack:
            try:
                lab = stack.enter_context(Lab(**options))
            except LabError as error:
                # Only namespaces, mounts and the boot: forming a cluster runs the product and is not retried
                _retried.append(str(error))
                lab = stack.enter_context(Lab(**options))
            watch = JournalWatch(lab)
            self._watches.append(watch)
            try:
                yield lab
            except BaseException:
                self.keep_journals(ARTIFACTS / f"setup-{lab.name}")
                raise
            finally:
                self._stop_watching(lab)

    @contextmanager
    def _started(self, disks: Path, *, nodes: int, links: int) -> Iterator[Lab]:
        with self._lab(nodes=nodes, links=links, boot=[]) as lab:
            put_disks(lab, disks)
            lab.power_on()
            yield lab

    def _disks(self, kind: str, size: int, make: Callable[[], AbstractContextManager[Lab]]) -> Path:
        """What is on the disks of so many nodes of this kind; the first who needs them makes them."""
        assert self._kept
        disks = self._kept / f"{kind}-of-{size}"
        with alone(disks.with_suffix(".lock"), f"makes {size} nodes ({kind})"):
            if not disks.exists():
                with make() as lab:
                    for node in lab.nodes:
                        wait_mounted(node)
                        wait_api(node)  # it has made its keys and certificates
                    self._stop_watching(lab)  # while it shuts down, the last nodes lose quorum
                    partial = disks.with_suffix(".partial")
                    shutil.rmtree(partial, ignore_errors=True)
                    keep_disks(lab, partial)
                    partial.rename(disks)
        return disks

    def _stop_watching(self, lab: Lab) -> None:
        for watch in [watch for watch in self._watches if watch.lab is lab]:
            complaints = watch.complaints()
            if complaints:  # the test may fail for them when the lab is gone
                self._last_journals |= _journals(lab)
            self._complaints += complaints
            self._watches.remove(watch)

    def complaints(self) -> list[Complaint]:
        """What was logged since the last call, also in labs that are gone."""
        found, self._complaints = self._complaints, []
        for watch in self._watches:
            found += watch.complaints()
        return found

    def keep_journals(self, directory: Path) -> None:
        """Write every node's whole journal to a file, also for labs that ended with warnings."""
        journals = dict(self._last_journals)
        for watch in self._watches:
            journals |= _journals(watch.lab)
        for name, text in journals.items():
            directory.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)

    def forget_ended_labs(self) -> None:
        self._last_journals.clear()


@pytest.fixture(scope="session")
def laboratories(tmp_path_factory: pytest.TempPathFactory) -> Laboratories:
    if KEPT_DISKS in os.environ:
        return Laboratories(Path(os.environ[KEPT_DISKS], node_suite()))
    several = "PYTEST_XDIST_WORKER" in os.environ  # one alone seldom needs the same cluster twice
    return Laboratories(tmp_path_factory.getbasetemp().parent if several else None)


@pytest.fixture(scope="module")
def cluster(laboratories: Laboratories) -> Iterator[Lab]:
    """Three nodes in a cluster, shared by the tests of a module: leave it healed."""
    with laboratories.cluster() as lab:
        yield lab


@pytest.fixture
def new_lab(laboratories: Laboratories, request: pytest.FixtureRequest) -> Iterator[Callable[..., Lab]]:
    """``new_lab(nodes=3, links=1)``: booted nodes of this test's own."""
    with ExitStack() as stack:
        yield lambda **options: stack.enter_context(laboratories.lab(**options))
        keep_journals_if_failed(laboratories, request.node)


@pytest.fixture
def new_cluster(laboratories: Laboratories, request: pytest.FixtureRequest) -> Iterator[Callable[..., Lab]]:
    """``new_cluster(nodes=3, links=1, token=1000)``: a cluster of this test's own."""
    with ExitStack() as stack:
        yield lambda **options: stack.enter_context(laboratories.cluster(**options))
        keep_journals_if_failed(laboratories, request.node)


@pytest.fixture
def allow_warnings(request: pytest.FixtureRequest) -> Callable[[str], None]:
    """``allow_warnings(regex)``: announce that this test makes a daemon log such a warning."""
    return request.node.stash.setdefault(ALLOWED, Announcements()).allow_warnings


@pytest.fixture
def allow_tracebacks(request: pytest.FixtureRequest) -> Callable[[str], None]:
    """``allow_tracebacks(regex)``: announce that this test makes a daemon log such a traceback."""
    return request.node.stash.setdefault(ALLOWED, Announcements()).allow_tracebacks


@pytest.fixture(autouse=True)
def quiet_journals(laboratories: Laboratories, request: pytest.FixtureRequest) -> Iterator[None]:
    """Fails a test during which one of our daemons logged a warning that was not announced."""
    shutil.rmtree(_directory(request.node), ignore_errors=True)  # of an earlier run
    laboratories.forget_ended_labs()
    yield
    keep_journals_if_failed(laboratories, request.node)
    allowed = request.node.stash.get(ALLOWED, Announcements())
    complaints = laboratories.complaints()
    if complaints:
        _directory(request.node).mkdir(parents=True, exist_ok=True)
        (_directory(request.node) / "warnings.txt").write_text("".join(f"{line}\n" for line in complaints))
    unannounced = [str(complaint) for complaint in complaints if not allowed.covers(complaint)]
    if unannounced:
        laboratories.keep_journals(_directory(request.node))
        text = "\n".join(unannounced)
        pytest.fail(f"Daemons logged warnings that the test did not announce:\n{text}", pytrace=False)


ALLOWED = pytest.StashKey[Announcements]()
FAILED = pytest.StashKey[bool]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.when == "call":
        report.user_properties += [(RETRIED_SETUP, error) for error in _retried]
        _retried.clear()
    item.stash[FAILED] = item.stash.get(FAILED, False) or report.failed
    return report


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents:
            item.add_marker(pytest.mark.lab)
            if not item.get_closest_marker("timeout"):
                item.add_marker(pytest.mark.timeout(TEST_SECONDS))


def pytest_collection_finish(session: pytest.Session) -> None:
    """Build another release's root now, so that it does not count against the first test's timeout."""
    if node_suite() != own_suite() and not session.config.option.collectonly:
        prepare_python(node_suite(), ROOT)


def keep_journals_if_failed(laboratories: Laboratories, item: pytest.Item) -> None:
    if item.stash.get(FAILED, False):
        laboratories.keep_journals(_directory(item))


def _journals(lab: Lab) -> dict[str, str]:
    """Return the nodes' journals by file name."""
    nodes = lab.nodes if lab.is_started else []
    return {f"{lab.name}-{node.name}.journal": node.journal(None, "-o", "short-precise") for node in nodes}


def _directory(item: pytest.Item) -> Path:
    return ARTIFACTS / re.sub(r"[^A-Za-z0-9_.-]+", "-", f"{item.path.stem}-{item.name}")
