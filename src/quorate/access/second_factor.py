"""Checks of second factors: accepted types, replay, wrong codes in a row, locking. Pure.

`factors` holds the data model; `factor_store` reads, locks and writes the files.
"""

from __future__ import annotations

import json
import shlex
from dataclasses import field, replace
from typing import Any, Final

from quorate.access.factors import RECOVERY, TOTP, WEBAUTHN, Factors
from quorate.access.webauthn.challenges import LIFETIME, KeyChallenge
from quorate.access.webauthn.party import WebAuthnError
from quorate.base.clock import EARLIEST
from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError
from quorate.base.json_text import parse_json

MAX_TOTP_FAILURES: Final = 8
"""Consecutive wrong codes that lock TOTP until another factor or an administrator unlocks it. An attacker who
knows the password has a chance of about 1 in 40,000.
"""
MAX_FAILURES: Final = 24
"""Consecutive failures of any type that lock all second factors for `LOCK_SECONDS`."""
LOCK_SECONDS: Final = 3600
CLOCK_TOLERANCE: Final = 300
"""Seconds by which the nodes' clocks may differ."""
USED_CHALLENGE: Final = f"{WEBAUTHN}:"
"""Prefix of a key in `Attempts.steps`."""
MARKER: Final = "x"
"""In the field ``keys`` of user.cfg: the user's factors are in priv/tfa.cfg. Old versions add their kind."""


def is_marked(keys: str) -> bool:
    """Return whether the ``keys`` field holds `MARKER` rather than a legacy inline secret."""
    return keys.partition("!")[0] == MARKER


class SecondFactorError(QuorateError):
    """The second-factor check failed. The message is for the log."""


@dataclass(frozen=True, slots=True)
class Attempts:
    """A user's replay protection and lockout state.

    ``steps``: the last used TOTP step, by entry ID; and when each recently used challenge was issued.
    ``changed``: the last update, in epoch seconds.
    ``wrong_clock``: state recorded under a wrong clock was discarded.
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
        """Return this state, or an empty one if it was recorded under a wrong clock.

        Such a clock rejects valid codes, and its timestamps may be years ahead.
        """
        if self.changed > now + CLOCK_TOLERANCE or 0 < self.changed < EARLIEST <= now:
            return Attempts(wrong_clock=True)
        return self

    def merged(self, other: Attempts) -> Attempts:
        """Merge two states: the highest steps, to prevent replay, and the newer state's counters."""
        newer = self if self.changed >= other.changed else other
        ids = self.steps.keys() | other.steps.keys()
        steps = {key: max(self.steps.get(key, 0), other.steps.get(key, 0)) for key in ids}
        return replace(newer, steps=steps, wrong_clock=self.wrong_clock)


def recalled(factors: Factors, attempts: Attempts, user: str, now: float) -> Attempts:
    """Merge ``attempts`` with the state in priv/tfa.cfg, which also covers logins on Proxmox VE nodes.

    State recorded under a clock that was ahead is ignored.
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
    """Store used steps and lockouts in ``factors``; return the state for the attempts file.

    Lockouts are stored only in priv/tfa.cfg, so that an administrator can clear them on a Proxmox VE node.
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
    """The result of a check. ``reason`` is for the log. ``spent``: a recovery key was consumed."""

    accepted: bool
    reason: str
    attempts: Attempts
    spent: bool = False


def required(
    factors: Factors, user: str, keys: str, realm_tfa: str = "", key_options: object = None
) -> dict[str, object] | None:
    """Return the user's challenge, or None if the password is sufficient.

    ``keys``: the field in user.cfg. ``realm_tfa``: the factor type that the realm requires.
    ``key_options``: what the browser needs to use the user's security keys, if that is possible.
    Raises `SecondFactorError` if a second factor is required but none is usable.
    """
    enabled = [factor for factor in factors.of(user) if factor.enable]
    totp = bool(factors.totp_keys(user))
    left = factors.recovery_left(user)
    if totp or left or key_options:
        if realm_tfa and not totp and realm_tfa != "oath":
            raise SecondFactorError(f"the realm demands '{realm_tfa}', which is not supported")
        challenge: dict[str, object] = {}
        if totp:
            challenge[TOTP] = True
        if left:
            challenge[RECOVERY] = left
        if key_options:
            challenge[WEBAUTHN] = key_options
        return challenge
    if enabled:
        kinds = ", ".join(sorted({factor.kind for factor in enabled}))
        raise SecondFactorError(f"the user's second factors ({kinds}) cannot be used here")
    # Ignore a trailing comment: treating it as a key would lock the user out.
    if keys.partition("#")[0].strip() and not factors.of(user):
        raise SecondFactorError(
            "user.cfg says that the user has a second factor, priv/tfa.cfg knows none that can be used: "
            f"set it up again, or forget it with 'pveum user tfa delete {shlex.quote(user)}'"
        )
    if realm_tfa:
        raise SecondFactorError(f"the realm demands a second factor ({realm_tfa}), the user has none")
    return None


def judge(
    factors: Factors,
    attempts: Attempts,
    user: str,
    answer: str,
    now: float,
    asked: KeyChallenge | None = None,
) -> Verdict:
    """Verify ``TYPE:VALUE``. The use of a recovery key or a security key is recorded in ``factors``."""
    attempts = recalled(factors, attempts, user, now)
    if now < attempts.locked_until:
        return Verdict(False, "the second factor is locked for a while after too many failures", attempts)
    kind, colon, value = answer.partition(":")
    if kind == WEBAUTHN and asked is not None:
        return _judge_key(factors, attempts, user, value, now, asked)
    if not colon or kind not in (TOTP, RECOVERY):
        return _failed(attempts, "no answer of a kind that was asked for", now)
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


def _judge_key(
    factors: Factors, attempts: Attempts, user: str, response: str, now: float, asked: KeyChallenge
) -> Verdict:
    from quorate.access.webauthn.ceremonies import verify_login  # slow to import

    name = USED_CHALLENGE + asked.text
    if name in attempts.steps or not -CLOCK_TOLERANCE <= now - asked.issued <= LIFETIME:
        return _failed(attempts, "the key's challenge has expired, or was used already", now)
    try:
        entry_id, values = verify_login(asked, factors.credentials(user), response)
    except WebAuthnError as err:
        return _failed(attempts, str(err), now)
    factors.record_key_use(user, entry_id, values)
    expired = now - LIFETIME - CLOCK_TOLERANCE
    steps = {
        key: at for key, at in attempts.steps.items() if at > expired or not key.startswith(USED_CHALLENGE)
    }
    return Verdict(True, "", Attempts({**steps, name: asked.issued}, changed=int(now)))


def unlocked(attempts: Attempts, now: float) -> Attempts:
    """Return the state with failures and lockouts cleared. Used codes stay used."""
    return Attempts(attempts.steps, changed=int(now))


def parse_attempts(text: str) -> dict[str, Attempts]:
    """Parse the attempts by user. Invalid content counts as an empty file.

    That loses the failure counts and recently used codes, but grants no access: the factors are stored in
    another file.
    """
    try:
        content = parse_json(text) if text.strip() else {}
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
