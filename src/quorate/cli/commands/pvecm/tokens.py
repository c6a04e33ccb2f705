"""Creates and reads join tokens on the command line. A token is shown only once, at creation."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import Any, Final, cast

from quorate.api.operations.cluster import join_tokens
from quorate.base.errors import raising
from quorate.base.settings import Settings
from quorate.cli.framework.commandtree import CommandFailed
from quorate.cli.framework.operation_commands import call
from quorate.cluster.joining.join_token import MAX_TEXT, PREFIX, JoinToken, JoinTokenError, read_token
from quorate.node.host import Host

FROM_INPUT: Final = "-"


def create(settings: Settings, params: Mapping[str, Any]) -> int:
    """Create a join token. Only the token goes to stdout, so that it can be piped to the new node."""
    made = cast(dict[str, Any], call(settings, join_tokens.CREATE, params))
    ends = datetime.fromtimestamp(made["ends"]).astimezone()
    print(made["token"])
    sys.stdout.flush()
    print(
        f"Valid for one node, until {ends:%Y-%m-%d %H:%M}. On that node run 'pvecm add --token {FROM_INPUT}'"
        f" and paste it.\nTo revoke it: pvecm token revoke {made['id']}",
        file=sys.stderr,
    )
    return 0


def add_by_token(settings: Settings, params: Mapping[str, Any]) -> int:
    """Run ``pvecm add --token``. If a host name is given, only that member is contacted."""
    from quorate.cluster.joining.join import checked_join
    from quorate.cluster.joining.join_by_token import request_by_token
    from quorate.cluster.joining.joinlocal import JoinSteps
    from quorate.tasks import run_foreground

    for name in ("fingerprint", "use_ssh"):
        if name in params:
            raise CommandFailed(f"'--{name}' does not go with '--token': the token says whom to trust")
    host = Host(settings=settings)
    token = read(params["token"])
    # Verify the certificate before starting the task, which consumes the token.
    request, peer = request_by_token(host, token, params, params.get("hostname"))
    print(f"Joining cluster '{token.cluster}' through {peer.host}", flush=True)
    return run_foreground(
        "clusterjoin",
        "",
        "root@pam",
        lambda _upid: checked_join(host, request, peer, token),
        settings,
        steps=JoinSteps,
    )


def read(given: str) -> JoinToken:
    """Read a join token. ``given`` is the token, the path of a file that contains it, or `FROM_INPUT`."""
    text = given
    if given == FROM_INPUT:
        text = _from_input()
    elif not given.startswith(PREFIX):
        try:
            with Path(given).open(encoding="utf-8", errors="replace") as file:
                text = file.read(MAX_TEXT + 1)
        except OSError as err:
            raise CommandFailed(f"unable to read the join token from '{given}' - {err.strerror}") from err
    with raising(CommandFailed, JoinTokenError):
        return read_token(text)


def _from_input() -> str:
    if not sys.stdin.isatty():
        return sys.stdin.read(MAX_TEXT + 1)
    from quorate.cli.framework.prompt import PromptError, read_password

    with raising(CommandFailed, PromptError):
        return read_password("Join token: ")
