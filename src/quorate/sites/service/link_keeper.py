"""Runs the link's unprivileged process, and gives it the keys that it needs."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from quorate.base.process.commands import kill_child, start
from quorate.config.sites.records import Site
from quorate.node.host import Host
from quorate.sites import keys
from quorate.sites.errors import one_line

RESTART_SECONDS: Final = 2.0
_MAX_OUTPUT: Final = 1 << 16


class LinkKeeper:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._process: subprocess.Popen[bytes] | None = None
        self._settings: object = None
        self._started, self._output = -RESTART_SECONDS, b""
        self.status: dict[str, Any] = {"error": "", "is_listening": False, "connections": {}}
        """Fields of `NodeStatus`."""

    def configure(self, sites: Mapping[str, Site], senders: Mapping[str, int]) -> None:
        """``senders``: by site, the nodes that share its limit. Raises CfsError, CommandError, OSError."""
        host, peers, invitations = self._host, dict[str, object](), {}
        for name, site in sites.items():
            secret, rate = keys.read_keys(host.cfs, name), site.bwlimit * 1024 // max(1, senders.get(name, 1))
            if secret.key:
                peers[name] = {
                    "key": secret.key,
                    "addresses": site.addresses,
                    "fingerprint": site.fingerprint,
                    "rate": rate,
                }
            elif secret.digest:
                peers[name] = {"digest": secret.digest, "rate": rate}
            if secret.invitation and host.clock.now() <= secret.expires:
                invitations[name] = secret.invitation
        listens = bool(invitations) or any(
            name in peers and not (site.addresses or site.migration) for name, site in sites.items()
        )
        if self._process is not None and self._process.poll() is not None:
            self.stop()
        if self._process is None and host.clock.monotonic() - self._started >= RESTART_SECONDS:
            self._start()
        certificate = keys.read_certificate(host.cfs) if listens else ""
        settings = {"sites": peers, "invitations": invitations, "certificate": certificate}
        if self._process is not None and self._process.stdin is not None and settings != self._settings:
            with suppress(BrokenPipeError):  # it has exited, and says why
                os.write(self._process.stdin.fileno(), json.dumps(settings).encode() + b"\n")
            self._settings = settings

    def read_status(self) -> None:
        """Take what the process has printed. Whoever has broken into it can do no more than lie here."""
        if self._process is None or self._process.stdout is None:
            return
        with suppress(BlockingIOError):
            self._output += os.read(self._process.stdout.fileno(), _MAX_OUTPUT)
        *lines, self._output = self._output[-_MAX_OUTPUT:].split(b"\n")
        for line in lines[-1:]:
            with suppress(ValueError, AttributeError):
                values = json.loads(line)
                self.status = {
                    "error": one_line(values.get("error", "")),
                    "is_listening": values.get("is_listening") is True,
                    "connections": dict(values.get("connections", {}).items()),
                }

    def stop(self) -> None:
        if self._process is not None:
            self.read_status()
            kill_child(self._process, 0)
            for pipe in filter(None, (self._process.stdin, self._process.stdout)):
                pipe.close()
        self._process = None
        self.status |= {"is_listening": False, "connections": {}}

    def _start(self) -> None:
        argv = ["setpriv", "--no-new-privs", "--", sys.executable, "-I", "-m", "quorate.sites.link.process"]
        self._process = start(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=2)
        assert self._process.stdout is not None
        os.set_blocking(self._process.stdout.fileno(), False)
        self._started, self._settings = self._host.clock.monotonic(), None
