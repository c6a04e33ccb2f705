"""The steps of a task: declared by its own code, and told from beside its log."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.base.settings import Settings
from quorate.cluster.create import CreateSteps
from quorate.cluster.joining.joinlocal import JoinSteps
from quorate.tasks import Steps, TaskStore, Upid, run_foreground
from quorate.tasks.steps import from_lines, to_lines


class Move(Steps):
    CHECK = "Check the target"
    COPY = "Copy the disk"
    SWITCH = "Switch over"


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    return Settings(root=tmp_path)


def _run(settings: Settings, work: Callable[[], object], steps: type[Steps] | None = Move) -> str:
    """The steps of the task during its work, and after it."""
    upids: list[str] = []

    def wrapped(upid: Upid) -> None:
        print(upid, flush=True)
        work()

    run_foreground("move", "", "root@pam", wrapped, settings, steps=steps)
    store = TaskStore(settings)
    (record,) = store.active()
    upids.append(str(record.upid))
    return _letters(store, record.upid, None) + " " + _letters(store, record.upid, record.status)


def _letters(store: TaskStore, upid: Upid, status: str | None) -> str:
    return "".join(step.state[0] for step in store.steps(upid, status))


def test_a_task_tells_its_steps(settings: Settings) -> None:
    def work() -> None:
        Move.COPY.begin()

    assert _run(settings, work) == "drp ddd"


def test_the_step_in_which_it_failed(settings: Settings) -> None:
    def work() -> None:
        Move.COPY.begin()
        Move.CHECK.begin()
        raise OSError("no luck")

    assert _run(settings, work) == "drp dfp"


def test_a_step_with_nothing_to_do_is_over_when_a_later_one_begins(settings: Settings) -> None:
    assert _run(settings, Move.SWITCH.begin) == "ddr ddd"


def test_tasks_without_steps(settings: Settings) -> None:
    assert _run(settings, Move.SWITCH.begin, steps=None) == " "
    Move.COPY.begin()  # no task at all


@pytest.mark.parametrize("text", ["", "Copy", "Copy\n", "\n\n\0", "Copy\n\nx\n7"])
def test_what_somebody_else_wrote(text: str) -> None:
    assert [step.state for step in from_lines(text, None)][1:] == []


def test_a_line_that_is_half_written_does_not_count() -> None:
    names = [f"step {number}" for number in range(20)]
    steps = from_lines(to_lines(names) + "1\n1", None)
    assert [step.state for step in steps[:3]] == ["done", "running", "pending"]


def test_steps_go_with_the_log(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.tasks.store.ACTIVE_ENTRIES", 0)
    _run_and_forget(settings)
    (settings.task_dir / "index").rename(settings.task_dir / "index.1")
    (settings.task_dir / "index.1").write_text("")
    assert TaskStore(settings).clean() == 1
    assert list(settings.task_dir.glob("?/*")) == []


def _run_and_forget(settings: Settings) -> None:
    run_foreground("move", "", "root@pam", lambda _upid: Move.COPY.begin(), settings, steps=Move)
    assert len(list(settings.task_dir.glob("?/*"))) == 2


def test_names_are_lines() -> None:
    for steps in (CreateSteps, JoinSteps):
        assert from_lines(to_lines(list(steps)), "ok") == [(name, "done") for name in steps]
