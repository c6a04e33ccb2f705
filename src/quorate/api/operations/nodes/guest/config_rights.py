"""Authorizes writing a guest's config by comparing the old one with the new one; removals count.

Set, create, import, clone, rollback and restore all come here. `qemu.rights` and `lxc.rights` supply the rule
for a single option.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from quorate.config.guest import is_true
from quorate.guests.core.config.comparison import Refusal, differences, settings_only
from quorate.schema import ApiError

OptionRule = Callable[[str, str | None, str | None], None]
"""Takes key, old and new value. Raises ApiError unless the caller may make that change."""


def require_differences(
    rule: OptionRule, old: Mapping[str, str], new: Mapping[str, str | None], *, sent: Collection[str] = ()
) -> None:
    """Raise ApiError unless every difference is allowed. ``sent``: also checked if they are unchanged."""
    for difference in differences(old, new, sent):
        rule(*difference)


def refused_differences(
    rule: OptionRule, old: Mapping[str, str], stored: Mapping[str, str], *, essential: Collection[str] = ()
) -> list[Refusal]:
    """Return the options that keep their old value when a snapshot or backup is restored.

    Raises ApiError instead for the ``essential`` keys.
    """
    refusals = []
    for key, before, after in differences(settings_only(old), settings_only(stored)):
        try:
            rule(key, before, after)
        except ApiError as err:
            if key in essential:
                raise
            refusals.append(Refusal(key, err.message.strip(), before))
    return refusals


def refused_in_rollback(
    rule: OptionRule,
    old: Mapping[str, str],
    stored: Mapping[str, str],
    *,
    is_own: Callable[[str, str], bool],
    reattached: Callable[[str, str | None, str], str],
) -> list[Refusal]:
    """Like `refused_differences`, but the rollback's own privilege covers swapping the guest's own volumes.

    ``is_own``: whether key and value name one. ``reattached``: takes key, old and stored value, and returns
    the stored volume with the old options, which are then compared as usual.
    """
    baseline = dict(old)
    for key, before, after in differences(old, stored):
        if key == "description" or all(is_own(key, value) for value in (before, after) if value):
            if after is None:
                del baseline[key]
            else:  # a snapshot's notes are not the guest's
                baseline[key] = after if key == "description" else reattached(key, before, after)

    def keeping_protection(key: str, before: str | None, after: str | None) -> None:
        if key == "protection" and is_true(before):
            raise ApiError(403, "it stays on until it is removed explicitly")
        rule(key, before, after)

    return refused_differences(keeping_protection, baseline, stored)
