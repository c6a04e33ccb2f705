"""An outage must not look like a deleted object to a client."""

from dataclasses import replace

import pytest

from quorate.access.directory import Directory
from quorate.access.keys import TicketKeys
from quorate.api.dispatch import calls
from quorate.api.dispatch.gate import Gate
from quorate.api.dispatch.router import Router
from quorate.api.http.protocol import Request, parse_address
from quorate.api.operations.access.realms import OPERATIONS
from quorate.base.process.commands import run_command
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.guests.qemu.qmp.monitor import human_command
from quorate.schema import Context


@pytest.mark.parametrize(
    ("handler", "status"),
    [
        (lambda ctx: Cfs(ctx.settings).members(), 503),
        (lambda ctx: TicketKeys(ctx.settings).login_ticket("root@pam"), 503),
        (lambda ctx: human_command(ctx.settings, 100, "info name"), 503),
        (lambda ctx: run_command([str(ctx.settings.at("/program"))]), 503),
        (lambda ctx: ctx.settings.at("/debian.iso").stat(), 500),
    ],
    ids=["file system", "key", "socket", "program", "deleted file"],
)
def test_only_a_missing_object_is_a_500_with_enoent(tmp_path_factory, handler, status):
    settings = Settings(root=tmp_path_factory.mktemp("n"))
    settings.mountpoint.mkdir(parents=True)
    (settings.mountpoint / "local").symlink_to("nodes/n1")
    context = Context(settings=settings, user="root@pam", node="n1")
    answer = calls.answer(replace(OPERATIONS[0], handler=handler), context, {}, "json")
    assert "No such file or directory" in answer.reason
    assert answer.status == status


def test_token_is_not_called_wrong_while_the_file_system_is_unmounted(tmp_path):
    settings = Settings(root=tmp_path)
    settings.mountpoint.mkdir(parents=True)
    directory = Directory(settings)
    gate = Gate(
        router=Router(OPERATIONS),
        directory=directory,
        node="n1",
        privileged=True,
        check_token=directory.user_of_token,
    )
    request = Request("GET", "/api2/json/version", {"authorization": "PVEAPIToken=root@pam!tf=x"})
    assert gate.decide(request, parse_address(request.path)).answer.status == 503
    (settings.mountpoint / "local").symlink_to("nodes/n1")
    assert gate.decide(request, parse_address(request.path)).answer.status == 401
