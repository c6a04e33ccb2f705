"""What the API accepts, stores and returns of a realm."""

import json

import pytest

from quorate.schema import ApiError
from quorate.tasks.caller_warnings import collecting
from tests.unit.api.access_world import AccessWorld

ONE = "/access/domains/{realm}"
LDAP = {"type": "ldap", "server1": "127.0.0.1", "base_dn": "dc=x", "user_attr": "uid"}
OPENID = {"type": "openid", "issuer-url": "https://id.example.test", "client-id": "c"}


@pytest.fixture
def world(tmp_path):
    return AccessWorld(tmp_path)


def add(world, options, **more):
    world.call("POST /access/domains", realm="corp", **options, **more)


def read(world):
    return world.call(f"GET {ONE}", realm="corp")


def test_numbers_and_switches_are_returned_as_numbers(world):
    add(world, LDAP, port=3890, verify=True, default=False, comment="1")
    assert [read(world)[key] for key in ("port", "verify", "default", "comment")] == [3890, 1, 0, "1"]
    (world.mount / "domains.cfg").write_text("ldap: corp\n\tport x\n\tverify jo\n\tsecure yes\n\tnewer 1\n")
    assert [read(world).get(key) for key in ("port", "verify", "secure", "newer")] == [None, 1, 1, "1"]


@pytest.mark.parametrize("key", ["comment", "server2", "filter", "bind_dn"])
def test_empty_value_leaves_the_option_unset(world, key):
    add(world, LDAP, **{key: ""})
    assert key not in read(world)
    for value in ("a", ""):
        world.call(f"PUT {ONE}", realm="corp", **{key: value})
        assert read(world).get(key, "") == value


@pytest.mark.parametrize("options", [LDAP, OPENID, {"type": "ad", "server1": "dc", "domain": "a.test"}])
def test_realm_cannot_lack_what_a_login_needs(world, options):
    with pytest.raises(ApiError) as refused:
        add(world, {"type": options["type"]})
    assert (refused.value.status, refused.value.errors.keys()) == (400, options.keys() - {"type"})
    add(world, options)
    for key in options.keys() - {"type"}:
        for change in ({"delete": key}, {key: ""}):
            with pytest.raises(ApiError) as refused:
                world.call(f"PUT {ONE}", realm="corp", **change)
            assert refused.value.errors.keys() == {key}


def test_options_without_effect_are_warned_about(world):
    with collecting() as warnings:
        add(world, LDAP, sync_attributes="email=mail,phone=mobile", allow_unverified_email=True)
    assert [text.split()[0] for text in warnings] == ["'phone'", "'allow-unverified-email'"]


def test_own_options_stay_out_of_the_shared_file_and_with_their_provider(world):
    add(world, OPENID, username_claim="email", allow_unverified_email=True, renewal_limit=4)
    assert not any(key in world.text("domains.cfg") for key in ("unverified", "renewal"))
    own = world.mount / "realm-options.json"
    own.write_text(json.dumps({"corp": json.loads(own.read_text())["corp"] | {"newer": [1]}}))
    world.call(f"PUT {ONE}", realm="corp", issuer_url="https://moved.example.test")
    assert (read(world)["allow-unverified-email"], read(world)["renewal-limit"]) == (1, 4)
    assert json.loads(own.read_text())["corp"]["newer"] == [1]
    (world.mount / "domains.cfg").write_text(world.text("domains.cfg").replace("moved", "other"))
    assert "allow-unverified-email" not in read(world)
    world.call(f"DELETE {ONE}", realm="corp")
    assert not own.exists()


def test_new_realm_cannot_take_over_the_group_of_another(world):
    add(world, LDAP)
    (world.mount / "user.cfg").write_text("user:ben@corp:1:0::::::\ngroup:adm-us-corp:ben@corp::\n")
    with pytest.raises(ApiError, match="group 'adm-us-corp' of realm 'corp' would belong to"):
        world.call("POST /access/domains", realm="us-corp", **LDAP)
    world.call("POST /access/domains", realm="de-corp", **LDAP)


def stored(world):
    return {key: world.directory.realms["corp"].options.get(key) for key in ("mode", "verify")}


def test_new_realm_stores_verified_tls_and_clients_read_back_what_they_wrote(world):
    add(world, LDAP, secure=False)
    assert "\tmode ldap+starttls\n" in world.text("domains.cfg")
    assert "\tverify 1\n" in world.text("domains.cfg")
    assert read(world).keys() == {*LDAP, "secure", "digest"}
    for change, mode, verify, shown in [
        ({"secure": True}, None, "1", set()),
        ({"mode": "ldap", "verify": False, "secure": False}, "ldap", "0", {"mode", "verify"}),
        ({"delete": "mode,verify"}, "ldap+starttls", "1", set()),
        ({"verify": True}, "ldap+starttls", "1", {"verify"}),
    ]:
        world.call(f"PUT {ONE}", realm="corp", **change)
        assert (stored(world), read(world).keys() & {"mode", "verify"}) == (
            {"mode": mode, "verify": verify},
            shown,
        )


def test_change_of_an_older_realm_does_not_decide_its_encryption(world):
    (world.mount / "domains.cfg").write_text("ldap: corp\n\tserver1 a\n")
    world.call(f"PUT {ONE}", realm="corp", comment="new")
    assert stored(world) == {"mode": None, "verify": None}


@pytest.mark.parametrize(
    ("options", "secret", "same", "other"),
    [
        (LDAP, "password", {"server2": "127.0.0.1", "port": 1}, {"server1": "127.0.0.2"}),
        (LDAP, "password", {"server1": "127.0.0.1"}, {"server2": "127.0.0.2"}),
        (OPENID, "client-key", {"issuer-url": "https://ID.example.test/a"}, {"issuer-url": "https://b.test"}),
    ],
)
def test_new_server_needs_the_secret_again(world, options, secret, same, other):
    add(world, options, **{secret: "old"})
    world.call(f"PUT {ONE}", realm="corp", **same)
    with pytest.raises(ApiError) as refused:
        world.call(f"PUT {ONE}", realm="corp", **other)
    assert refused.value.errors.keys() == {secret}
    world.call(f"PUT {ONE}", realm="corp", **other, **{secret: "new"})


def enabled(world):
    return {name for name, user in world.directory.users.users.items() if user.enable} - {"root@pam"}


@pytest.mark.parametrize(
    ("successor", "returning"),
    [(LDAP | {"server1": "127.0.0.2"}, {"ann@corp"}), (LDAP | {"base_dn": "dc=y"}, set()), (OPENID, set())],
)
def test_users_of_a_deleted_realm_return_only_with_their_provider(world, successor, returning):
    add(world, LDAP)
    (world.mount / "user.cfg").write_text("user:ann@corp:1:0::::::\nuser:off@corp:0:0::::::\n")
    world.call(f"DELETE {ONE}", realm="corp")
    assert enabled(world) == set()
    add(world, successor)
    assert enabled(world) == returning


def test_users_of_a_realm_that_another_version_deleted_are_not_inherited(world):
    (world.mount / "user.cfg").write_text("user:ann@corp:1:0::::::\nuser:bob@pve:1:0::::::\n")
    add(world, OPENID)
    assert enabled(world) == {"bob@pve"}
