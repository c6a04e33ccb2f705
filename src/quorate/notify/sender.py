"""The sender process: reads one event from standard input, selects its targets and delivers it.

`send_detached` starts it. Failures go to the journal and the cluster log.
"""

from __future__ import annotations

import json
import os
import re
import signal
import sys
import syslog
import threading
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from quorate.base.process.fork import fork_child
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs, CfsError
from quorate.config.notification_keys import MATCHER
from quorate.config.notifications import Entry
from quorate.notify.delivery import deliver
from quorate.notify.detached import SENDER_TIMEOUT
from quorate.notify.event import Event, Severity
from quorate.notify.matchers import matches
from quorate.notify.store import read_config, read_environment

LOG_TAG: Final = "pve-notify"
REGEX_CPU_SECONDS: Final = 0.25
"""Fields are short: a regex that needs more than microseconds is backtracking without end."""
_TOO_SLOW: Final = "the regular expression '{}' takes too long; simplify it"


def send(settings: Settings, event: Event, mailto: Sequence[str] = ()) -> list[str]:
    """Deliver an event and return what went wrong, one log line each."""
    if not Cfs(settings).mounted():
        return [f"{settings.mountpoint} is not mounted, so the targets are unknown"]
    try:
        config, environment = read_config(settings), read_environment(settings)
    except CfsError as err:
        return [str(err)]
    problems = config.warnings()
    if mailto:
        targets = [direct_target(mailto)]
    else:
        targets = select_targets(config.entries(), event, problems.append)
    failures = deliver(targets, event, environment)
    for target in targets:
        if target.name not in failures:
            syslog.syslog(syslog.LOG_INFO, f"notified via target '{target.name}': {event.title!r}")
    return problems + [f"could not notify via target '{name}': {why}" for name, why in failures.items()]


def direct_target(mailto: Sequence[str]) -> Entry:
    """Return the target for addresses that bypass the matchers."""
    return Entry("sendmail", "mailto", {"mailto": list(mailto)})


def select_targets(entries: Mapping[str, Entry], event: Event, report: Callable[[str], None]) -> list[Entry]:
    """Return the enabled targets of all matchers that match, each once. Report the unusable matchers."""
    local_time = datetime.fromtimestamp(event.time, UTC).astimezone()
    targets = {}
    for matcher in entries.values():
        if matcher.kind != MATCHER or matcher.disabled:
            continue
        if matcher.problems:
            report(f"matcher '{matcher.name}' skipped: {'; '.join(matcher.problems)}")
            continue
        try:
            if not matches(matcher, event, local_time, _limited_search):
                continue
        except TimeoutError as err:
            report(f"matcher '{matcher.name}' skipped: {err}")
            continue
        for name in matcher.values.get("target", ()):
            if name not in entries or entries[name].kind == MATCHER:
                report(f"target '{name}' of matcher '{matcher.name}' does not exist")
            elif not entries[name].disabled:
                targets[name] = entries[name]
    return list(targets.values())


def main() -> None:
    syslog.openlog(LOG_TAG, syslog.LOG_PID, syslog.LOG_DAEMON)
    sys.excepthook = lambda _type, error, _traceback: _log_crash(error)
    threading.excepthook = lambda crash: _log_crash(crash.exc_value)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    signal.alarm(int(SENDER_TIMEOUT))  # the caller may have exited and cannot kill this process
    request = json.load(sys.stdin)
    settings = Settings(Path(request["root"]))
    event = Event(
        _valid_unicode(request["title"]),
        _valid_unicode(request["text"]),
        Severity(request["severity"]),
        {name: _valid_unicode(value) for name, value in request["fields"].items()},
        time=request["time"],
    )
    for problem in send(settings, event, request["mailto"]):
        line = f"{problem} (notification {event.title!r})"
        try:
            syslog.syslog(syslog.LOG_ERR, line.replace("\0", " "))
            Cfs(settings).log(line, tag=LOG_TAG, priority=syslog.LOG_ERR)
        except CfsError as err:
            syslog.syslog(syslog.LOG_ERR, str(err))
        if request.get("reports"):
            # Without the cause, which may name a target's address: a guest's user can read the task's log
            summary = problem.partition(":")[0]
            with suppress(BrokenPipeError):
                os.write(sys.stdout.fileno(), f"{summary}: see the cluster log\n".encode(errors="replace"))


def _limited_search(regex: re.Pattern[str], text: str) -> object:
    """Search with a limit on CPU time. Raises TimeoutError."""

    if threading.current_thread() is not threading.main_thread():
        return _search_in_child(regex, text)

    def interrupt(_signal: int, _frame: object) -> None:
        raise TimeoutError(_TOO_SLOW.format(regex.pattern))

    previous = signal.signal(signal.SIGVTALRM, interrupt)
    signal.setitimer(signal.ITIMER_VIRTUAL, REGEX_CPU_SECONDS)
    try:
        return regex.search(text)
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous)


def _search_in_child(regex: re.Pattern[str], text: str) -> bool:
    """Only the main thread can handle the timer's signal, so let that kill a child. Raises TimeoutError."""

    def search() -> int:
        signal.signal(signal.SIGVTALRM, signal.SIG_DFL)
        signal.setitimer(signal.ITIMER_VIRTUAL, REGEX_CPU_SECONDS)
        return 0 if regex.search(text) else 1

    status = os.waitpid(fork_child(search), 0)[1]
    if os.WIFSIGNALED(status):
        raise TimeoutError(_TOO_SLOW.format(regex.pattern))
    return status == 0


def _valid_unicode(text: str) -> str:
    """Replace the surrogates that stand for undecodable bytes, as in a task log."""
    return text.encode(errors="replace").decode()


def _log_crash(error: BaseException | None) -> None:
    """Log where the sender crashed. The exception's text is left out, because it may quote a secret."""
    frames = "".join(traceback.format_tb(error.__traceback__ if error else None))
    syslog.syslog(syslog.LOG_ERR, f"internal error ({type(error).__name__}):\n{frames}")


if __name__ == "__main__":
    main()
