"""A directory behind the real API: second factors, sync tasks and jobs, and a server that hangs."""

import os
import socketserver
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest

from lab import wait_for
from quorate.access.login_slots import MAX_LOGINS
from tests.real.api.api_host import PASSWORDS
from tests.support.directories import HOST, group, member, person, slapd
from tests.support.notification_servers import serving

pytestmark = [pytest.mark.real, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]


@pytest.fixture(scope="module", autouse=True)
def _realm(host, root, tmp_path_factory):
    (host.settings.mountpoint / "priv/lock").mkdir(exist_ok=True)
    ldif = person("ann", "ann's") + group("ops", member("ann"))
    with slapd(tmp_path_factory.mktemp("ldap") / "slapd", ldif) as server:
        form = {key: str(value) for key, value in server.options.items()}
        call("POST", "/access/domains", host, root, realm="corp", type="ldap", **form)
        yield


def call(method, path, host, session, status=200, /, **form):
    reply = host.api(method, path, session, form=form if method in ("POST", "PUT") else None)
    assert reply.status == status, (reply.reason, reply.body)
    return reply.data


def test_synced_user_has_the_groups_permissions_and_needs_a_required_second_factor(host, root):
    assert (
        host.api("POST", "/access/ticket", form={"username": "ann@corp", "password": "ann's"}).status == 401
    )
    upid = call("POST", "/access/domains/corp/sync", host, root, scope="both")
    task = f"/nodes/{host.node}/tasks/{quote(upid)}/status"
    assert (
        wait_for(lambda: call("GET", task, host, root).get("exitstatus"), timeout=60, what="the sync") == "OK"
    )
    call("PUT", "/access/acl", host, root, path="/vms", roles="PVEVMUser", groups="ops-corp")
    ann = host.login("ann@corp", "ann's")
    assert "VM.Console" in call("GET", "/access/permissions", host, ann)["/vms"]
    call("POST", "/access/domains/corp/sync", host, ann, 403, scope="both")
    change = {"userid": "ann@corp", "password": "a new password", "confirmation-password": "ann's"}
    assert "password" in host.api("PUT", "/access/password", ann, form=change).reason
    call("PUT", "/access/domains/corp", host, root, tfa="type=oath")
    assert (
        host.api("POST", "/access/ticket", form={"username": "ann@corp", "password": "ann's"}).status == 401
    )
    call("PUT", "/access/domains/corp", host, root, delete="tfa")
    assert "ann's" not in host.log("pvedaemon") + host.log("pveproxy")


def test_job_needs_the_privileges_of_its_sync(host, root):
    path = "/cluster/jobs/realm-sync/nightly"
    job = {"realm": "corp", "schedule": "daily"}
    call("PUT", "/access/acl", host, root, path="/access/groups", roles="PVEUserAdmin", users="bob@pve")
    bob = host.login("bob@pve", PASSWORDS["bob"])
    call("POST", path, host, bob, 403, **job, scope="both")
    call("POST", path, host, root, 400, **job)
    call("POST", path, host, root, **job, scope="both", comment="two\nlines: ä")
    call("PUT", path, host, bob, 403, **{"remove-vanished": "entry"})
    call("PUT", path, host, root, enabled="0")
    shown = call("GET", path, host, root)
    assert (shown["enabled"], shown["comment"], "next-run" in shown) == (0, "two\nlines: ä", False)
    call("DELETE", path, host, root)
    assert call("GET", "/cluster/jobs/realm-sync", host, root) == []


class Silent(socketserver.BaseRequestHandler):
    def handle(self):
        self.server.received.append(self.client_address)
        self.server.closing.wait(60)


def test_server_that_hangs_does_not_hold_up_other_realms(host, root):
    form = {"username": "ann@slow", "password": "any"}
    with ThreadPoolExecutor(3 * MAX_LOGINS) as pool, serving(Silent) as silent:
        options = {"server1": HOST, "port": str(silent.port), "domain": "example.test"}
        call("POST", "/access/domains", host, root, realm="slow", type="ad", **options)
        call("POST", "/access/users", host, root, userid="ann@slow")
        logins = [pool.submit(host.api, "POST", "/access/ticket", form=form) for _ in range(3 * MAX_LOGINS)]
        wait_for(lambda: len(silent.received) >= MAX_LOGINS, timeout=60, what="the hanging logins")
        host.login("alice@pve", PASSWORDS["alice"])
        assert not all(login.done() for login in logins)
    assert {login.result().status for login in logins} == {401, 503}
