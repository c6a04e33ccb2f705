"""Serves a repository's directory to a jailed restic, which is not root on the node and cannot open it.

This is restic's REST protocol on the loopback address, behind a random password. It never replaces a file,
deletes only locks, and flushes each new file before it confirms it.
"""

from __future__ import annotations

import base64
import json
import os
import re
import secrets
import socketserver
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, Final

from quorate.base.durable import replacing, sync_directory
from quorate.config.backup.repository import parse_address
from quorate.storage.backends.restic.connection import Connection
from quorate.storage.transfer.streams import write_all

_ID: Final = "[0-9a-f]{64}"
_PATH: Final = re.compile(rf"/config|/(?P<kind>data|index|keys|locks|snapshots)/(?P<id>{_ID})?")
_LISTING: Final = "application/vnd.x.restic.rest.v2"
_CHUNK: Final = 1 << 20


@contextmanager
def relayed(connection: Connection) -> Iterator[Connection]:
    """Yield a connection to the same repository that needs no access to its directory. Raises OSError."""
    secret = secrets.token_hex(16)
    authorization = b"Basic " + base64.b64encode(f"jail:{secret}".encode())
    handler = partial(_Handler, Path(connection.address.text), authorization)
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        server.daemon_threads = True  # one may hang with the storage
        threading.Thread(target=server.serve_forever, args=(0.1,), name="relay", daemon=True).start()
        try:
            address = parse_address(f"rest:http://127.0.0.1:{server.server_address[1]}/")
            yield replace(
                connection, address=address, username="jail", secrets={**connection.secrets, "secret": secret}
            )
        finally:
            server.shutdown()


class _Handler(BaseHTTPRequestHandler):
    timeout = 600

    def __init__(self, root: Path, authorization: bytes, *arguments: Any) -> None:
        self._root, self._authorization = root, authorization
        with suppress(ConnectionError):
            super().__init__(*arguments)

    def do_GET(self) -> None:
        self._serve(self._list if self.path.endswith("/") else self._send)

    def do_HEAD(self) -> None:
        self._serve(lambda path: self._begin(HTTPStatus.OK, path.stat().st_size))

    def do_POST(self) -> None:
        self._serve(self._store, "data", "index", "locks", "snapshots")

    def do_DELETE(self) -> None:
        self._serve(self._delete, "locks")

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
        """restic reports the errors."""

    def _serve(self, action: Callable[[Path], None], *kinds: str) -> None:
        match = _PATH.fullmatch(self.path)
        is_authorized = secrets.compare_digest(
            self.headers.get("Authorization", "").encode(), self._authorization
        )
        if not is_authorized or match is None or (kinds and not (match["kind"] in kinds and match["id"])):
            self.send_error(HTTPStatus.FORBIDDEN)
            return
        kind, name = match["kind"] or "config", match["id"] or ""
        try:
            action(self._root / kind / (name[:2] if kind == "data" else "") / name)
        except FileNotFoundError:
            self.send_error(HTTPStatus.NOT_FOUND)
        except OSError as err:
            self.send_error(HTTPStatus.INTERNAL_SERVER_ERROR, err.strerror)

    def _begin(self, status: HTTPStatus, length: int = 0, kind: str = "application/octet-stream") -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(length))
        self.end_headers()

    def _list(self, directory: Path) -> None:
        body = json.dumps(list(_entries(directory)) if directory.exists() else []).encode()
        self._begin(HTTPStatus.OK, len(body), _LISTING)
        self.wfile.write(body)

    def _send(self, path: Path) -> None:
        wanted = re.fullmatch(r"bytes=(\d{1,18})-(\d{0,18})", self.headers.get("Range", ""))
        with path.open("rb") as file:
            size = os.fstat(file.fileno()).st_size
            start, end = (int(wanted[1]), min(int(wanted[2] or size) + 1, size)) if wanted else (0, size)
            self._begin(HTTPStatus.PARTIAL_CONTENT if wanted else HTTPStatus.OK, max(0, end - start))
            if start < end:
                self.connection.sendfile(file, start, end - start)

    def _store(self, path: Path) -> None:
        body = self._body()
        try:
            if not path.exists():  # its name is its hash, so an existing one is from an earlier attempt
                if not path.parent.exists():
                    path.parent.mkdir(mode=0o700, exist_ok=True)
                    sync_directory(path.parent.parent)
                with replacing(path) as fd:
                    for data in body:
                        write_all(fd, data)
                    os.fsync(fd)
            sync_directory(path.parent)
        finally:
            for _ in body:  # or restic would not see the reply
                pass
        self._begin(HTTPStatus.OK)

    def _body(self) -> Iterator[bytes]:
        remaining = int(self.headers["Content-Length"])
        while remaining > 0:
            if not (data := self.rfile.read(min(remaining, _CHUNK))):
                raise ConnectionError
            remaining -= len(data)
            yield data

    def _delete(self, path: Path) -> None:
        path.unlink()
        self._begin(HTTPStatus.OK)


def _entries(directory: Path) -> Iterator[dict[str, object]]:
    for path in directory.iterdir():
        with suppress(FileNotFoundError):
            if re.fullmatch(_ID, path.name):
                yield {"name": path.name, "size": path.stat().st_size}
            elif re.fullmatch("[0-9a-f]{2}", path.name):
                yield from _entries(path)
