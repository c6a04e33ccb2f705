"""Logs in to and syncs the realm ``corp`` of an `AccessWorld`."""

from quorate.access import login
from quorate.realmsync.task import sync


def add_realm(world, kind="ldap", **options):
    world.call("POST /access/domains", realm="corp", type=kind, **options)


def change_realm(world, **options):
    world.call("PUT /access/domains/{realm}", realm="corp", **options)


def log_in(world, name, password):
    """Return the user ID. Raises AuthenticationError, whose text goes to the journal."""
    return login.authenticate(world.settings, world.directory, f"{name}@corp", password)


def synced(world, scope="both", remove="none"):
    """Return the realm's users and the members of its groups, without the suffixes."""
    sync(world.settings, "corp", {"scope": scope, "remove-vanished": remove})
    config = world.directory.users
    users = {name.removesuffix("@corp"): user for name, user in config.users.items() if "@corp" in name}
    groups = {name: group.users for name, group in config.groups.items() if name.endswith("-corp")}
    return users, groups
