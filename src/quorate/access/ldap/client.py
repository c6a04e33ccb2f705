"""The connection to a directory. The only module that uses ``ldap3``. Everything raises LdapError."""

from __future__ import annotations

import socket
import ssl
import threading
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from quorate.access.ldap.entries import Entry
from quorate.access.ldap.options import LdapError, LdapRealm
from quorate.access.ldap.servers import parse_endpoint
from quorate.access.ldap.transport import negotiable, with_implied
from quorate.base.tls_client import client_context

with warnings.catch_warnings():  # it imports names that pyasn1 has deprecated
    warnings.simplefilter("ignore", DeprecationWarning)
    import ldap3
    from ldap3.core.exceptions import LDAPException
    from ldap3.utils.conv import escape_filter_chars

CONNECT_SECONDS: Final = 10
"""For each server."""
LOGIN_SECONDS: Final = 10
"""For each request of a login, however slowly its response trickles in."""
SYNC_SECONDS: Final = 120
"""The same for one page of a sync."""
PAGE_SIZE: Final = 500
MAX_ENTRIES: Final = 100_000
"""Of a search, and values of an attribute. ``user.cfg`` has room for about 15,000 users."""
_PAGING: Final = "1.2.840.113556.1.4.319"
_TLS_VERSIONS: Final = {"tlsv1_2": ssl.TLSVersion.TLSv1_2, "tlsv1_3": ssl.TLSVersion.TLSv1_3}
_ERRORS: Final = (LDAPException, OSError, ValueError, LookupError, TypeError)
"""Its decoder raises the last three for a response that is not LDAP."""


def equality_filter(attribute: str, value: str) -> str:
    return f"({attribute}={escape_filter_chars(value)})"


@contextmanager
def connected(realm: LdapRealm, timeout: int) -> Iterator[Client]:
    """Connect to the first server that responds. ``timeout``: seconds for each later request."""
    failures = []
    for server in realm.servers:
        for values in negotiable(realm.realm):
            client = Client(LdapRealm(realm.name, with_implied(realm.realm, values)), server, timeout)
            try:
                try:
                    client.open()
                except LdapError as err:
                    failure = str(err)
                    if client.is_unreachable:
                        break
                    continue
                client.negotiated = values
                yield client
                return
            finally:
                client.close()
        failures.append(failure)
    raise LdapError("; ".join(failures))


class Client:
    def __init__(self, realm: LdapRealm, server: str, timeout: int) -> None:
        self._realm, self._name, self._timeout = realm, server, timeout
        self._is_late = False
        self._connection: Any = None
        self.is_unreachable = False
        """Whether `open` has failed before TLS could matter."""
        self.negotiated: dict[str, str] = {}
        """The values with which it has connected, for the options that the realm lacks."""

    def open(self) -> None:
        host, port, mode = parse_endpoint(self._realm, self._name)
        tls = None if mode == "ldap" else _Tls(_context(self._realm), host)
        with self._explaining(), self._request("connect to", 2 * CONNECT_SECONDS):
            server = ldap3.Server(
                host,
                port,
                use_ssl=mode == "ldaps",
                tls=tls,
                get_info=ldap3.NONE,
                connect_timeout=CONNECT_SECONDS,
            )
            # A referral would get the bind password. Ranges are read here, where their errors count.
            self._connection = ldap3.Connection(
                server,
                auto_referrals=False,
                auto_range=False,
                check_names=False,
                return_empty_attributes=False,
            )
            try:
                self._connection.open()
            except _ERRORS:
                self.is_unreachable = tls is None or not tls.has_started
                raise
            if mode == "ldap+starttls" and not self._connection.start_tls(read_server_info=False):
                raise LdapError(f"'{self._name}' refuses STARTTLS: {self._outcome()}")
            if tls is not None and not isinstance(self._connection.socket, ssl.SSLSocket):
                raise LdapError(f"the connection to '{self._name}' is not encrypted, so it is not used")
            self._connection.socket.settimeout(self._timeout)

    def close(self) -> None:
        if self._connection is not None and self._connection.socket is not None:
            self._connection.socket.close()

    def bind(self, name: str, password: str) -> None:
        if not name or not password:  # many servers accept that as an anonymous bind
            raise LdapError("an empty name or password is never accepted")
        connection = self._connection
        # As bytes, since it would normalize text
        connection.user, connection.password = name, password.encode("utf-8", "surrogatepass")
        connection.authentication = ldap3.SIMPLE
        with self._request("bind to", self._timeout):
            if not connection.bind(read_server_info=False):
                raise LdapError(f"'{self._name}' refuses the bind as '{name}': {self._outcome()}")

    def search(self, base: str, query: str, attributes: Sequence[str], *, below: bool = True) -> list[Entry]:
        """Return all matches. Any result but success fails: a truncated list must never pass for complete."""
        entries: list[Entry] = []
        cookie = None
        for _ in range(MAX_ENTRIES):
            with self._request("search", self._timeout):
                self._connection.search(
                    base,
                    query,
                    ldap3.SUBTREE if below else ldap3.BASE,
                    attributes=list(attributes) or [ldap3.NO_ATTRIBUTES],
                    paged_size=PAGE_SIZE if below else None,
                    paged_cookie=cookie,
                )
                result = self._connection.result
                if result["result"] != 0:
                    raise LdapError(f"the search below '{base}' on '{self._name}' failed: {self._outcome()}")
                entries += [
                    _entry(each) for each in self._connection.response if each["type"] == "searchResEntry"
                ]
                cookie = (result.get("controls") or {}).get(_PAGING, {}).get("value", {}).get("cookie")
            if not cookie:
                return entries
            if len(entries) > MAX_ENTRIES:
                break
        raise LdapError(f"more than {MAX_ENTRIES} entries match below '{base}': narrow the realm's filter")

    def has_match(self, base: str, query: str) -> bool:
        with self._request("search", self._timeout):
            self._connection.search(
                base, query, ldap3.SUBTREE, attributes=[ldap3.NO_ATTRIBUTES], size_limit=1
            )
            return any(each["type"] == "searchResEntry" for each in self._connection.response or ())

    def all_values(self, entry: Entry, attribute: str) -> list[bytes]:
        """Return an attribute's values. Active Directory sends at most 1,500 at a time."""
        prefix, values = f"{attribute.lower()};range=", list(entry.attributes.get(attribute.lower(), ()))
        start = 0
        while key := next((key for key in entry.attributes if key.startswith(f"{prefix}{start}-")), None):
            values += entry.attributes[key]
            if key.endswith("*"):
                return values
            if not entry.attributes[key] or len(values) > MAX_ENTRIES:
                break
            start = len(values)
            found = self.search(entry.dn, "(objectClass=*)", [f"{prefix}{start}-*"], below=False)
            entry = found[0] if found else Entry(entry.dn, {})
        if start or key:
            raise LdapError(f"'{self._name}' has sent only a part of '{attribute}' of '{entry.dn}'")
        return values

    def _outcome(self) -> str:
        result = self._connection.result or {}
        message = "".join(filter(str.isprintable, str(result.get("message") or "")))[:200]
        return f"{result.get('description', 'no result')}{f' ({message})' if message else ''}"

    @contextmanager
    def _explaining(self) -> Iterator[None]:
        """Name the options that a failure of TLS calls for."""
        try:
            yield
        except LdapError as err:
            if self.is_unreachable or self._is_late:
                raise
            is_untrusted = "certificate verify failed" in str(err)
            advice = "name the server's CA with 'capath'" if is_untrusted else "check 'mode' and 'port'"
            raise LdapError(f"{err}: {advice}") from err

    @contextmanager
    def _request(self, verb: str, seconds: int) -> Iterator[None]:
        timer = threading.Timer(seconds, self._interrupt)
        timer.start()
        try:
            yield
        except _ERRORS as err:
            reason = f"no complete response within {seconds} s" if self._is_late else str(err)[:300]
            raise LdapError(f"unable to {verb} '{self._name}': {reason}") from err
        finally:
            timer.cancel()
            timer.join()

    def _interrupt(self) -> None:
        self._is_late = True
        if self._connection is not None and self._connection.socket is not None:
            with suppress(OSError):
                socket.socket.shutdown(self._connection.socket, socket.SHUT_RDWR)


class _Tls(ldap3.Tls):  # type: ignore[misc]
    """Leaves the verification to Python: the library's own does not know IP addresses."""

    def __init__(self, context: ssl.SSLContext, server: str) -> None:
        super().__init__()
        self._context, self._server = context, server
        self.has_started = False

    def wrap_socket(self, connection: Any, do_handshake: bool = False) -> None:
        self.has_started = True
        connection.socket.settimeout(CONNECT_SECONDS)
        connection.socket = self._context.wrap_socket(connection.socket, server_hostname=self._server)


def _context(realm: LdapRealm) -> ssl.SSLContext:
    try:
        if not realm.verifies:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        else:
            context = client_context(Path(realm.get("capath")) if realm.get("capath") else None)
        if realm.get("cert"):
            context.load_cert_chain(realm.get("cert"), realm.get("certkey") or None, password=b"")
    except OSError as err:
        raise LdapError(f"unable to load 'capath' or 'cert' of realm '{realm.name}': {err}") from err
    if (version := _TLS_VERSIONS.get(realm.get("sslversion"))) is not None:  # older ones are never used
        context.minimum_version = context.maximum_version = version
    return context


def _entry(response: dict[str, Any]) -> Entry:
    attributes = {key.lower(): list(values or ()) for key, values in response["raw_attributes"].items()}
    return Entry(response["dn"], attributes)
