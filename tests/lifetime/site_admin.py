"""Chooses the steps that concern the second site: its faults, takeovers in a disaster, and checks. No I/O."""

from tests.lifetime.site_operations import choices, has_usable_standby
from tests.lifetime.steps import Step
from tests.lifetime.view import AWAY

MIN_SENT = 3
SEND_RATE, DISASTER_RATE, RETURN_RATE, CHECK_RATE, FAULT_RATE = 0.5, 0.3, 0.25, 0.12, 0.06


def next_step(rng, world, reachable):
    """Return a step, or None to leave the choice to the first site's admin."""
    guests = [world.view.guests[vmid] for vmid in world.guests if vmid not in world.doomed]
    usable = [seen for seen in reachable if seen in guests and not seen.lock]
    is_wanted = sum(bool(seen.link.get("is_sending")) for seen in guests) < MIN_SENT
    unsent = [seen for seen in usable if is_wanted or seen.standby or seen.node == AWAY]
    unsent = [seen for seen in unsent if choices(world, seen, "site-protect")]
    cut_off = [seen for seen in guests if not (world.has_contact and world.is_up(seen.node))]
    away = [seen for seen in usable if seen.node == AWAY and world.has_contact]
    options = (
        (SEND_RATE, discards(world)),
        (
            SEND_RATE,
            _steps("site-protect", unsent),
        ),
        (DISASTER_RATE, _steps("force", (seen for seen in cut_off if has_usable_standby(world, seen)))),
        (RETURN_RATE, _steps("takeover", (seen for seen in away if has_usable_standby(world, seen)))),
        (CHECK_RATE, _steps("catch-up", filter(world.must_catch_up, usable))),
        (FAULT_RATE, [Step("link", ("cut",)), Step("site", ("off",))] * world.has_contact),
    )
    return next((rng.choice(steps) for rate, steps in options if steps and rng.random() < rate), None)


def interrupts(world, seen):
    """Return the further ways to interrupt a guest's task."""
    if not (world.has_contact and seen and seen.standby):
        return []
    return ["link", *["peer"] * (seen.standby.node == AWAY or not world.down)]


def healing(world):
    if world.is_site_off:
        yield Step("site", ("on",))
    if world.is_link_cut:
        yield Step("link", ("heal",))


def discards(world):
    """Return the steps that destroy the standbys of destroyed guests."""
    orphans = sorted(world.view.orphans - world.abandoned) if world.is_up(AWAY) else ()
    return [Step("site-discard", (vmid,)) for vmid in orphans]


def _steps(name, guests):
    return [Step(name, (seen.vmid,)) for seen in guests]
