"""What quorate asks of a directory: checking a password, and listing users and groups. Raises LdapError."""

from __future__ import annotations

from contextlib import suppress

from quorate.access.ldap.bind_password import read_bind_password
from quorate.access.ldap.client import LOGIN_SECONDS, SYNC_SECONDS, Client, connected, equality_filter
from quorate.access.ldap.entries import Entry
from quorate.access.ldap.merge import ACCOUNT_CONTROL, Listing
from quorate.access.ldap.options import LdapError, LdapRealm
from quorate.access.login_slots import login_slot
from quorate.base.settings import Settings


def check_password(settings: Settings, realm: LdapRealm, name: str, password: str) -> None:
    """Raise unless the directory accepts the user's password."""
    if not password:
        raise LdapError("the password is empty")
    with login_slot(settings, realm.name, LdapError), connected(realm, LOGIN_SECONDS) as client:
        if realm.is_ad:
            client.bind(name if "@" in name else f"{name}@{realm.required('domain')}", password)
            return
        _bind_service(client, realm, read_bind_password(settings, realm.name))
        found = client.search(realm.required("base_dn"), equality_filter(realm.user_attribute, name), [])
        if len(found) != 1:
            raise LdapError(f"the directory has {len(found) or 'no'} entries with this name")
        client.bind(found[0].dn, password)


def check_connection(realm: LdapRealm, bind_password: str) -> None:
    with connected(realm, LOGIN_SECONDS) as client:
        _bind_service(client, realm, bind_password)
        client.search(_base(client, realm), "(objectClass=*)", [], below=False)


def read_listing(settings: Settings, realm: LdapRealm, *, with_groups: bool) -> Listing:
    """Return all users, and perhaps all groups with their members. Never returns a part."""
    attributes = {realm.user_attribute, *realm.user_attributes.values(), *[ACCOUNT_CONTROL] * realm.is_ad}
    with connected(realm, SYNC_SECONDS) as client:
        _bind_service(client, realm, read_bind_password(settings, realm.name))
        base = _base(client, realm)
        users = client.search(base, realm.user_filter, sorted(attributes))
        if not with_groups:
            return Listing(users, [])
        wanted = ["member", "uniqueMember", *filter(None, [realm.get("group_name_attr")])]
        groups = client.search(realm.get("group_dn") or base, realm.group_filter, wanted)
        return Listing(users, [(group, _members(client, group)) for group in groups])


def _members(client: Client, group: Entry) -> list[bytes]:
    return client.all_values(group, "member") or client.all_values(group, "uniqueMember")


def _bind_service(client: Client, realm: LdapRealm, password: str) -> None:
    """Without ``bind_dn``, the connection stays anonymous."""
    if name := realm.get("bind_dn"):
        if not password:
            raise LdapError(f"realm '{realm.name}' has 'bind_dn', but no password: set it with --password -")
        client.bind(name, password)


def _base(client: Client, realm: LdapRealm) -> str:
    if realm.is_ad and not realm.get("base_dn"):
        for root in client.search("", "(objectClass=*)", ["defaultNamingContext"], below=False):
            with suppress(ValueError):
                if base := root.first("defaultNamingContext"):
                    return base
    return realm.required("base_dn")
