"""Checks of second factors: accepted types, replay, wrong codes in a row, locking. Pure.

The factors themselves are `factors`; reading, locking and writing is `factor_store`.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field, replace
from typing import Any, Final

from quorate.access.factors import RECOVERY, TOTP, Factors
from quorate.base.clock import EARLIEST
from quorate.base.errors import QuorateError

MAX_TOTP_FAILURES: Final = 8
"""Wrong codes in a row after which TOTP is locked until a recovery key or an administrator opens it: an
attacker who knows the password has one chance in some 40,000."""
MAX_FAILURES: Final = 24
"""Wrong answers of any kind in a row after which the second factor is locked for a while."""
LOCK_SECONDS: Final = 3600
CLOCK_TOLERANCE: Final = 300
"""Seconds by which the nodes' clocks may differ."""
MARKER: Final = "x"
"""In the field ``keys`` of user.cfg: the user's factors are in priv/tfa.cfg. Old versions add their kind."""


def is_marked(keys: str) -> bool:
    """Whether the field has the mark, and no secret as before there was one."""
    return keys.partition("!")[0] == MARKER


class SecondFactorError(QuorateError):
    """The second factor does not let this user in; the text is for the log."""


@dataclass(frozen=True, slots=True)
class Attempts:
    """What is remembered of one user's second factor beside its secrets.

    ``steps``: the TOTP step that was used last, by entry; ``changed``: when, in seconds. ``wrong_clock``:
    there was more, which a wrong clock has counted.
    """

    steps: dict[str, int] = field(default_factory=dict)
    totp_failures: int = 0
    failures: int = 0
    locked_until: int = 0
    changed: int = 0
    wrong_clock: bool = False

    @property
    def totp_locked(self) -> bool:
        return self.totp_failures >= MAX_TOTP_FAILURES

    def as_of(self, now: float) -> Attempts:
        """The same, or nothing of a wrong clock: it refused right codes, its dates may be years ahead."""
        if self.changed > now + CLOCK_TOLERANCE or 0 < self.changed < EARLIEST <= now:
            return Attempts(wrong_clock=True)
        return self

    def merged(self, other: Attempts) -> Attempts:
        """What two nodes remember: no step may be used again; counters as the one that knew last."""
        newer = self if self.changed >= other.changed else other
        ids = self.steps.keys() | other.steps.keys()
        steps = {key: max(self.steps.get(key, 0), other.steps.get(key, 0)) for key in ids}
        return replace(newer, steps=steps, wrong_clock=self.wrong_clock)


def recalled(factors: Factors, attempts: Attempts, user: str, now: float) -> Attempts:
    """``attempts`` with what the factors' own file remembers, also of logins on other kinds of nodes.

    What a clock left there that was ahead does not count.
    """
    attempts = attempts.as_of(now)
    steps = dict(attempts.steps)
    keys = factors.totp_keys(user)
    for entry_id, step in factors.last_steps(user).items():
        if entry_id in keys and step * keys[entry_id].period <= now + CLOCK_TOLERANCE:
            steps[entry_id] = max(step, steps.get(entry_id, 0))
    totp, until = factors.locks(user)
    if attempts.wrong_clock:
        totp = False
    if until > now + LOCK_SECONDS + CLOCK_TOLERANCE:
        until = 0
    return replace(
        attempts,
        steps=steps,
        totp_failures=max(attempts.totp_failures, MAX_TOTP_FAILURES if totp else 0),
        locked_until=max(attempts.locked_until, until),
    )


def recorded(factors: Factors, attempts: Attempts, user: str) -> Attempts:
    """Put into ``factors`` what their file has a place for; the rest, to be remembered elsewhere.

    A lock stands in one place only: an administrator may open it on another kind of node.
    """
    known = factors.last_steps(user)
    for entry_id in factors.totp_keys(user):
        if entry_id in attempts.steps and known.get(entry_id) != attempts.steps[entry_id]:
            factors.set_last_step(user, entry_id, attempts.steps[entry_id])
    factors.set_locks(user, totp=attempts.totp_locked, until=attempts.locked_until)
    failures = 0 if attempts.totp_locked else attempts.totp_failures
    return replace(attempts, totp_failures=failures, locked_until=0)


@dataclass(frozen=True, slots=True)
class Verdict:
    """``accepted``, why not (for the log), what to remember; ``spent``: a recovery key was struck out."""

    accepted: bool
    reason: str
    attempts: Attempts
    spent: bool = False


def required(factors: Factors, user: str, keys: str, realm_tfa: str = "") -> dict[str, object] | None:
    """What the user has to be asked for, or None if the password is enough.

    ``keys`` is the field of user.cfg, ``realm_tfa`` the kind of second factor that the realm demands.
    Raises `SecondFactorError` when there is a second factor, but none that can be asked for.
    """
    enabled = [factor for factor in factors.of(user) if factor.enable]
    totp = bool(factors.totp_keys(user))
    left = factors.recovery_left(user)
    if totp or left:
        if realm_tfa and not totp and realm_tfa != "oath":
            raise SecondFactorError(f"the realm demands '{realm_tfa}', which is not supported")
        challenge: dict[str, object] = {}
        if totp:
            challenge[TOTP] = True
        if left:
            challenge[RECOVERY] = left
        return challenge
    if enabled:
        kinds = ", ".join(sorted({factor.kind for factor in enabled}))
        raise SecondFactorError(f"the user's second factors ({kinds}) cannot be used here")
    # A comment behind the user's line is none, and would lock the user out.
    if keys.partition("#")[0].strip() and not factors.of(user):
        raise SecondFactorError(
            "user.cfg says that the user has a second factor, priv/tfa.cfg knows none that can be used: "
            f"set it up again, or forget it with 'pveum user tfa delete {user}'"
        )
    if realm_tfa:
        raise SecondFactorError(f"the realm demands a second factor ({realm_tfa}), the user has none")
    return None


def judge(factors: Factors, attempts: Attempts, user: str, answer: str, now: float) -> Verdict:
    """Try ``TYPE:VALUE``. Strikes a recovery key out of ``factors`` when it was right."""
    attempts = recalled(factors, attempts, user, now)
    if now < attempts.locked_until:
        return Verdict(False, "the second factor is locked for a while after too many failures", attempts)
    kind, colon, value = answer.partition(":")
    if not colon or kind not in (TOTP, RECOVERY):
        return _failed(attempts, "no answer of a kind that can be checked (totp, recovery)", now)
    if kind == RECOVERY:
        if factors.use_recovery(user, value):
            return Verdict(True, "", Attempts(attempts.steps, changed=int(now)), spent=True)
        return _failed(attempts, "wrong recovery key", now)
    if attempts.totp_locked:
        return _failed(attempts, "TOTP is locked after too many wrong codes", now)
    for entry_id, key in factors.totp_keys(user).items():
        step = key.matching_step(value.strip(), now, attempts.steps.get(entry_id))
        if step is not None:
            return Verdict(True, "", Attempts({**attempts.steps, entry_id: step}, changed=int(now)))
    wrong = replace(attempts, totp_failures=attempts.totp_failures + 1)
    return _failed(wrong, "wrong TOTP code, or one that was used already", now)


def unlocked(attempts: Attempts, now: float) -> Attempts:
    """The same without its failures. Codes that were used stay used."""
    return Attempts(attempts.steps, changed=int(now))


def parse_attempts(text: str) -> dict[str, Attempts]:
    """What was remembered, by user. Invalid content counts as an empty file.

    That forgets failures and used codes of the last minute, and lets nobody in: the factors lie elsewhere.
    """
    try:
        content = json.loads(text) if text.strip() else {}
    except ValueError:
        return {}
    if not isinstance(content, dict):
        return {}
    return {user: _attempts(entry) for user, entry in content.items() if isinstance(entry, dict)}


def format_attempts(known: dict[str, Attempts]) -> str:
    content = {
        user: {
            "steps": entry.steps,
            "totp-failures": entry.totp_failures,
            "failures": entry.failures,
            "locked-until": entry.locked_until,
            "changed": entry.changed,
        }
        for user, entry in sorted(known.items())
    }
    return json.dumps(content, separators=(",", ":"))


def _failed(attempts: Attempts, reason: str, now: float) -> Verdict:
    failures = attempts.failures + 1
    if failures >= MAX_FAILURES:
        after = replace(attempts, failures=0, locked_until=int(now) + LOCK_SECONDS, changed=int(now))
    else:
        after = replace(attempts, failures=failures, changed=int(now))
    return Verdict(False, reason, after)


def _attempts(entry: dict[str, Any]) -> Attempts:
    steps = entry.get("steps")
    return Attempts(
        steps={str(k): _number(v) for k, v in steps.items()} if isinstance(steps, dict) else {},
        totp_failures=_number(entry.get("totp-failures")),
        failures=_number(entry.get("failures")),
        locked_until=_number(entry.get("locked-until")),
        changed=_number(entry.get("changed")),
    )


def _number(value: object) -> int:
    return value if isinstance(value, int) and value >= 0 else 0
