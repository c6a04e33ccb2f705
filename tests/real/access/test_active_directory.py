"""Logins and syncs against Samba's Active Directory."""

import os

import pytest

from quorate.access.directory import AuthenticationError
from quorate.schema import ApiError
from tests.real.access.support_realms import add_realm, change_realm, log_in, synced
from tests.support.directories import AD_DOMAIN, AD_PASSWORD, HOST, active_directory
from tests.support.private_mounts import private_mounts
from tests.support.private_network import private_network
from tests.unit.api.access_world import AccessWorld

pytestmark = [
    pytest.mark.real,
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
]

ANN, BEN = "Ann's password 1", "Ben's password 2"
SETUP = [
    ["user", "create", "ann", ANN, "--mail-address=ann@example.test"],
    ["user", "create", "ben", BEN],
    ["user", "disable", "ben"],
    ["group", "add", "ops"],
    ["group", "addmembers", "ops", "ann,ben"],
]


def test_users_are_synced_and_log_in(tmp_path):
    world = AccessWorld(tmp_path)
    options = {
        "server1": HOST,
        "domain": AD_DOMAIN,
        "bind_dn": f"Administrator@{AD_DOMAIN}",
        "password": AD_PASSWORD,
        "sync_attributes": "email=mail",
        "check-connection": True,
    }
    with private_mounts(), private_network(tmp_path / "sys"), active_directory(tmp_path / "ad", SETUP):
        with pytest.raises(ApiError, match="strongerAuthRequired"):
            add_realm(world, "ad", mode="ldap", **options)
        add_realm(world, "ad", mode="ldaps", verify=False, **options)
        users, groups = synced(world, remove="entry")
        assert [users[name].enable for name in ("ann", "ben", "Guest")] == [True, False, False]
        assert "DC1$" not in users
        assert users["ann"].email == "ann@example.test"
        assert groups["ops-corp"] == {"ann@corp", "ben@corp"}
        assert log_in(world, "ann", ANN) == "ann@corp"
        world.call("PUT /access/users/{userid}", userid="ben@corp", enable=True)
        for name, password in [("ann", BEN), ("ann", ""), ("ben", BEN)]:
            with pytest.raises(AuthenticationError, match=r"invalidCredentials|password"):
                log_in(world, name, password)
        change_realm(world, mode="ldap+starttls")
        world.call("POST /access/users", userid=f"ann@{AD_DOMAIN}@corp")
        assert log_in(world, f"ann@{AD_DOMAIN}", ANN)
