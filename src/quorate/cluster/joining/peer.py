"""Client for the API of another node: TLS with a pinned certificate, login, calls (pvecm 3.3).

The certificate is verified before a call is sent. This module does not interpret the calls.
"""

from __future__ import annotations

import hashlib
import http.client
import json
import socket
import ssl
import time
from collections.abc import Callable, Mapping
from email.utils import parsedate_to_datetime
from typing import Any, Final
from urllib.parse import quote, unquote, urlencode

from quorate.base.errors import ClusterError
from quorate.base.settings import API_PORT, MEMBER_SERVER_NAME
from quorate.base.tls_client import client_context
from quorate.schema.formats import is_ip

REQUEST_SECONDS: Final = 60.0
MAX_ANSWER: Final = 4 * 1024 * 1024
"""Far above corosync.conf and a key; a peer cannot make us hold more."""

AskFingerprint = Callable[[str, str], bool]
"""(host, fingerprint) -> whether a person at the terminal vouches for it."""

AskSecondFactor = Callable[[Mapping[str, Any]], str]
"""Challenge -> ``TYPE:CODE``."""


class PeerError(ClusterError):
    """A call failed: ``status`` is the HTTP status (0 if there was no answer), ``errors`` texts per key.

    ``sent``: whether the peer may have got the request.
    """

    def __init__(
        self,
        status: int,
        reason: str,
        text: str | None = None,
        errors: Mapping[str, str] | None = None,
        *,
        sent: bool = True,
    ) -> None:
        super().__init__(text or f"{status} {reason}")
        self.sent = sent
        self.status = status
        self.reason = reason
        self.errors = dict(errors or {})


class Peer:
    """Client for one node's API.

    ``pin`` accepts only that certificate, without further checks. ``ca`` accepts only certificates signed by
    the CA with this fingerprint, for any host name; with both, either will do. Otherwise the system trust
    store decides, then ``ask``; a certificate accepted by ``ask`` is pinned.
    """

    def __init__(
        self,
        host: str,
        *,
        pin: str | None = None,
        ca: str | None = None,
        ask: AskFingerprint | None = None,
        port: int = API_PORT,
        timeout: float = REQUEST_SECONDS,
        second_factor: AskSecondFactor | None = None,
    ) -> None:
        self.host = host
        self.port = port
        self._pin = pin.upper() if pin else None
        self._ca = ca
        self._signed_by_ca: ssl.SSLContext | None = None
        self._ask = ask
        self._timeout = timeout
        self._second_factor = second_factor
        self._headers: dict[str, str] = {}
        self.clock_offset: float | None = None
        """Seconds by which the peer's clock is ahead, give or take one; None before the first answer."""

    @property
    def pin(self) -> str | None:
        return self._pin

    def identify(self, seconds: float | None = None) -> str | None:
        """Verify the peer's certificate without sending credentials; return the fingerprint to pin.

        Return None if a trusted CA signed it. Raises ClusterError if it is rejected. ``seconds`` overrides
        the request timeout.
        """
        usual = self._timeout
        self._timeout = usual if seconds is None else seconds
        try:
            self._connect().close()
        finally:
            self._timeout = usual
        return self._pin

    def login(self, user: str, password: str) -> None:
        """Get a ticket; raises PeerError with the peer's status line."""
        form = {"username": user, "password": password}
        data = self._new_ticket(form)
        ticket = str(data["ticket"])
        if ticket.startswith("PVE:!tfa!"):
            answer = self._answer_challenge(ticket)
            data = self._new_ticket({**form, "password": answer, "tfa-challenge": ticket})
        self._use_ticket(data)

    def login_with_token(self, token_id: str, secret: str, node: str) -> None:
        """Exchange a join token for a ticket of root; raises PeerError."""
        self._use_ticket(
            self._new_ticket({"secret": secret, "node": node}, f"/cluster/config/tokens/{token_id}")
        )

    def use_api_token(self, header: str) -> None:
        self._headers = {"Authorization": header}

    def call(
        self, method: str, path: str, params: Mapping[str, object] | None = None, *, form: str = "json"
    ) -> Any:
        """Call and return ``data``; raises PeerError. ``form``: ``plan`` returns the operation's plan."""
        target = f"/api2/{form}{path}"
        query = urlencode({key: _form_value(value) for key, value in (params or {}).items()})
        body = None
        headers = {"Accept": "application/json", "Connection": "close", **self._headers}
        if method in ("POST", "PUT"):
            body = query.encode()
            headers["Content-Type"] = "application/x-www-form-urlencoded"
        elif query:
            target += f"?{query}"
        return self._exchange(self._connect(), method, target, body, headers)

    def _exchange(
        self, sock: ssl.SSLSocket, method: str, target: str, body: bytes | None, headers: Mapping[str, str]
    ) -> Any:
        connection = http.client.HTTPConnection(self.host, self.port, timeout=self._timeout)
        connection.sock = sock
        try:
            connection.request(method, target, body=body, headers=headers)
            response = connection.getresponse()
            raw = response.read(MAX_ANSWER + 1)
            self.clock_offset = _clock_offset(response.getheader("Date", ""))
        except (OSError, http.client.HTTPException) as e:
            path = target.removeprefix("/api2/json").partition("?")[0]
            text = f"no answer from '{self.host}' to {method} {path}: {str(e) or type(e).__name__}"
            raise PeerError(0, text, text) from e
        finally:
            connection.close()
        return _unpack(response.status, response.reason, raw)

    def _use_ticket(self, data: Mapping[str, Any]) -> None:
        self._headers = {
            "Cookie": f"PVEAuthCookie={quote(str(data['ticket']), safe='')}",
            "CSRFPreventionToken": str(data.get("CSRFPreventionToken", "")),
        }

    def _new_ticket(self, form: Mapping[str, object], path: str = "/access/ticket") -> dict[str, Any]:
        data = self.call("POST", path, form)
        if not isinstance(data, dict) or "ticket" not in data:
            raise PeerError(200, f"'{self.host}' accepted the login, but gave no ticket")
        return data

    def _connect(self) -> ssl.SSLSocket:
        if self._pin is None and self._ca is not None:
            return self._connect_to_member(self._ca)
        if self._pin is None:
            trusted = self._connect_trusted()
            if trusted is not None:
                return trusted
        connection = self._wrap(_unverified())
        shown = _fingerprint(connection)
        if shown == self._pin:
            return connection
        connection.close()
        if self._ca is not None:  # its custom certificate has been renewed or removed
            self._pin = None
            return self._connect_to_member(self._ca)
        if self._pin is not None:
            raise ClusterError(f"fingerprint '{shown}' not verified, abort!")
        if self._ask is None or not self._ask(self.host, shown):
            raise ClusterError("Fingerprint not verified, abort!")
        self._pin = shown
        return self._connect()

    def _connect_trusted(self) -> ssl.SSLSocket | None:
        try:
            return self._wrap(client_context())
        except ssl.SSLCertVerificationError:
            return None

    def _connect_to_member(self, ca: str) -> ssl.SSLSocket:
        if self._signed_by_ca is None:
            headers = {"Accept": "application/json", "Connection": "close"}
            target = "/api2/json/cluster/config/ca"
            found = self._exchange(self._wrap(_unverified()), "GET", target, None, headers)
            self._signed_by_ca = _context_of(self.host, str(found), ca)
        try:
            return self._wrap(self._signed_by_ca, MEMBER_SERVER_NAME)
        except ssl.SSLCertVerificationError as e:
            raise ClusterError(
                f"the certificate of '{self.host}' was not signed by the expected cluster's CA, abort!"
            ) from e

    def _wrap(self, context: ssl.SSLContext, server_name: str = "") -> ssl.SSLSocket:
        try:
            raw = socket.create_connection((self.host, self.port), timeout=self._timeout)
        except ValueError as e:  # an empty or overlong label, a NUL
            raise self._unreachable(OSError(f"'{self.host}' is not a host name")) from e
        except OSError as e:
            raise self._unreachable(e) from e
        try:
            return context.wrap_socket(raw, server_hostname=server_name or self.host)
        except ssl.SSLCertVerificationError:
            raw.close()
            raise
        except OSError as e:
            raw.close()
            raise self._unreachable(e) from e

    def _unreachable(self, error: OSError) -> PeerError:
        reason = f"Can't connect to {_bracketed(self.host)}:{self.port} ({error.strerror or error})"
        return PeerError(0, reason, reason, sent=False)

    def _answer_challenge(self, ticket: str) -> str:
        if self._second_factor is None:
            raise ClusterError("TFA-enabled login currently works only with a TTY.")
        try:
            challenge = json.loads(unquote(ticket.removeprefix("PVE:!tfa!").partition(":")[0]))
        except ValueError as e:
            raise ClusterError(f"unable to read the second factor challenge of '{self.host}': {e}") from e
        return self._second_factor(challenge)


def _clock_offset(date: str) -> float | None:
    """Estimate the peer's clock offset from the ``Date`` header, which has one-second resolution."""
    try:
        return parsedate_to_datetime(date).timestamp() + 0.5 - time.time()
    except ValueError:
        return None


def _unverified() -> ssl.SSLContext:
    context = client_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _context_of(host: str, ca_pem: str, expected: str) -> ssl.SSLContext:
    """Return a TLS context that trusts this CA, after checking it against the expected fingerprint."""
    try:
        shown = hashlib.sha256(ssl.PEM_cert_to_DER_cert(ca_pem)).digest().hex(":").upper()
    except ValueError as e:
        raise ClusterError(f"'{host}' shows no certificate of a CA, abort!") from e
    if shown != expected.upper():
        raise ClusterError(
            f"'{host}' belongs to another cluster: its CA has the fingerprint '{shown}', abort!"
        )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=ca_pem)
    return context


def _fingerprint(connection: ssl.SSLSocket) -> str:
    der = connection.getpeercert(binary_form=True)
    if not der:
        raise ClusterError("the other side shows no certificate, abort!")
    return hashlib.sha256(der).digest().hex(":").upper()


def _unpack(status: int, reason: str, raw: bytes) -> Any:
    if len(raw) > MAX_ANSWER:
        raise PeerError(status, "answer too long", f"the answer is longer than {MAX_ANSWER} bytes")
    try:
        body = json.loads(raw) if raw else {}
    except ValueError:
        body = {}
    if not isinstance(body, dict):
        body = {}
    if status != 200:
        errors = body.get("errors")
        texts = {str(k): str(v) for k, v in errors.items()} if isinstance(errors, dict) else {}
        raise PeerError(status, reason, errors=texts)
    if "data" not in body:
        raise PeerError(status, "the answer is no JSON object with 'data'")
    return body["data"]


def _form_value(value: object) -> str:
    if isinstance(value, bool):
        return "1" if value else "0"
    return str(value)


def _bracketed(host: str) -> str:
    return f"[{host}]" if is_ip(host) and ":" in host else host
