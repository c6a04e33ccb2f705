"""Answers an HTTP challenge on port 80, and nothing else."""

from __future__ import annotations

import errno
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Final

from quorate.acme.files import AcmeError

PORT: Final = 80


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    timeout = 10

    def do_GET(self) -> None:
        if self.path != self.server.path:
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        self.server.was_asked.set()
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Length", str(len(self.server.body)))
        self.end_headers()
        self.wfile.write(self.server.body)

    def log_message(self, *_arguments: object) -> None:
        """Strangers must not write to the task's log."""


class _Server(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 64

    def __init__(self, path: str, body: bytes) -> None:
        self.path, self.body, self.was_asked = path, body, threading.Event()
        self.address_family = socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET
        super().__init__(("", PORT), _Handler)

    def server_bind(self) -> None:
        if self.address_family == socket.AF_INET6:
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        super().server_bind()

    def handle_error(self, *_arguments: object) -> None:
        """A client that disconnects is no failure; the certificate authority reports its own problems."""


@contextmanager
def serving(path: str, text: str) -> Iterator[None]:
    """Serve ``text`` at ``path`` during the block. Raises AcmeError."""
    try:
        server = _Server(path, text.encode())
    except OSError as err:
        advice = ": stop the program that uses it, or use a DNS plugin" * (err.errno == errno.EADDRINUSE)
        raise AcmeError(f"unable to listen on port {PORT} ({err.strerror}){advice}") from err
    with server:
        threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
        try:
            yield
        except AcmeError as err:
            if server.was_asked.is_set():
                raise
            raise AcmeError(
                f"{err}. No request reached this node: the name must resolve to it, and every firewall,"
                f" including the node's, must accept TCP port {PORT}"
            ) from err
        finally:
            server.shutdown()
