"""The requests to a certificate authority. Only this module uses Certbot's library, which is slow to import.

Everything raises AcmeError.
"""

from __future__ import annotations

import datetime
import io
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Final

import requests
from acme import challenges, client, crypto_util, errors, messages
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from josepy.errors import Error as JoseError
from josepy.jwk import JWKRSA

from quorate.acme.accounts import Account
from quorate.acme.files import AcmeError
from quorate.base.dataclass import dataclass
from quorate.base.http_client import FetchError, fetch

REQUEST_SECONDS: Final = 20
VALIDATION_SECONDS: Final = 180
ISSUANCE_SECONDS: Final = 600
KEY_BITS: Final = 3072
_REGISTER_AGAIN: Final = ": run 'pvenode acme account deactivate NAME --force', and register it again"
_NONCE_ATTEMPTS: Final = 5
_MALFORMED: Final = (JoseError, ValueError, LookupError, TypeError, AttributeError)


@dataclass(frozen=True, slots=True)
class Proof:
    """What to publish for a domain: ``text`` in a TXT record, or at ``path`` on port 80."""

    domain: str
    text: str
    path: str = ""


def new_key() -> str:
    key = rsa.generate_private_key(65537, KEY_BITS)
    return key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()).decode()


class _Transport(requests.adapters.BaseAdapter):
    """Gives the library the host's trust store, the datacenter's proxy, and limits on time and size."""

    def __init__(self, proxy: str) -> None:
        super().__init__()
        self._proxy = proxy

    def send(self, request: requests.PreparedRequest, *_: Any, **_options: Any) -> requests.Response:
        method, url = str(request.method), str(request.url)
        headers = {name: str(value) for name, value in request.headers.items() if name != "Accept-Encoding"}
        reply = fetch(method, url, headers, request.body, proxy=self._proxy, seconds=REQUEST_SECONDS)
        if 300 <= reply.status < 400:
            raise FetchError(f"it redirects to {reply.headers.get('Location', '')[:200]!r}")
        response = requests.Response()
        response.status_code, response.raw = reply.status, io.BytesIO(reply.body)
        response.request, response.url = request, url
        response.headers.update(reply.headers)
        return response

    def close(self) -> None:
        """No connection outlives its request."""


class _Network(client.ClientNetwork):
    def post(self, *args: Any, **kwargs: Any) -> requests.Response:
        """A server may reject any nonce, and the library retries only once."""
        for _ in range(_NONCE_ATTEMPTS - 1):
            try:
                return super().post(*args, **kwargs)
            except messages.Error as err:
                if err.code != "badNonce":
                    raise
        return super().post(*args, **kwargs)


class Authority:
    def __init__(self, directory: str, proxy: str, key: str | None = None) -> None:
        """Read its directory. ``key``: an account's, in PEM."""
        self._url = directory
        try:
            self._key: Any = key and JWKRSA.load(key.encode())
        except JoseError as err:
            raise AcmeError("the account's key is not an RSA key in PEM") from err
        network = _Network(self._key, user_agent="quorate")
        network.session.trust_env = False
        for scheme in ("http://", "https://"):
            network.session.mount(scheme, _Transport(proxy))
        with self._asking("read the directory"):
            self._client = client.ClientV2(client.ClientV2.get_directory(directory, network), network)
            self._client.directory["newAccount"]  # any JSON object passes for a directory

    @classmethod
    def of(cls, account: Account, proxy: str) -> Authority:
        authority = cls(account.values["directory"], proxy, account.values["key"])
        location = account.values["location"]
        authority._client.net.account = messages.RegistrationResource(
            uri=location, body=messages.Registration()
        )
        return authority

    def meta(self) -> dict[str, Any]:
        """Return ``termsOfService``, ``externalAccountRequired`` and the like, by their names in RFC 8555."""
        with self._asking("read the directory"):
            return dict(self._client.directory.meta.to_json())

    def register(
        self, emails: Sequence[str], *, agrees: bool, binding: tuple[str, str] | None
    ) -> tuple[str, Any]:
        """Return the account's URL and details. ``binding``: an external account's key ID and HMAC key."""
        external = None
        if binding is not None:
            try:
                external = messages.ExternalAccountBinding.from_data(
                    self._key.public_key(), binding[0], binding[1].strip().rstrip("="), self._client.directory
                )
            except ValueError:
                raise AcmeError("the external account's HMAC key is not base64") from None
        with self._asking("register the account"):
            request = messages.NewRegistration.from_data(
                email=",".join(emails), external_account_binding=external, terms_of_service_agreed=agrees
            )
            created = self._client.new_account(request)
            return created.uri, _details(created)

    def update(self, emails: Sequence[str] | None) -> Any:
        """Return the account's details, after replacing its contacts if any are given."""
        with self._asking("update the account"):
            if not emails:
                return _details(self._client.query_registration(self._account))
            contacts = messages.Registration(contact=tuple(f"mailto:{address}" for address in emails))
            return _details(self._client.update_registration(self._account, contacts))

    def deactivate(self) -> None:
        with self._asking("deactivate the account"):
            self._client.deactivate_registration(self._account)

    def order(
        self,
        key: str,
        domains: Sequence[str],
        uses_dns: Callable[[str], bool],
        publish: Callable[[Proof], AbstractContextManager[None]],
    ) -> str:
        """Return the certificate for ``key`` with its chain.

        Domains are validated one after the other, because some DNS providers hold only one TXT record.
        """
        with self._asking("place the order"):
            order = self._client.new_order(crypto_util.make_csr(key.encode(), list(domains)))
        for authorization in order.authorizations:
            body = authorization.body
            domain = "*." * bool(body.wildcard) + str(body.identifier.value).lower()
            if domain not in domains:
                raise AcmeError(f"{self._url} asks for a proof of {domain[:255]!r}, which was not ordered")
            if body.status == messages.STATUS_VALID:
                print(f"{domain} is validated already", flush=True)
            else:
                self._validate(order, authorization, domain, uses_dns(domain), publish)
        with self._asking("get the certificate"):
            return str(self._client.finalize_order(order, _deadline(ISSUANCE_SECONDS)).fullchain_pem)

    def revoke(self, certificate: bytes) -> None:
        with self._asking("revoke the certificate"):
            try:
                self._client.revoke(x509.load_pem_x509_certificates(certificate)[0], 0)
            except messages.Error as err:
                if err.code != "alreadyRevoked":
                    raise

    def _validate(
        self,
        order: Any,
        authorization: Any,
        domain: str,
        by_dns: bool,
        publish: Callable[[Proof], AbstractContextManager[None]],
    ) -> None:
        kind = challenges.DNS01 if by_dns else challenges.HTTP01
        offered = next((each for each in authorization.body.challenges if isinstance(each.chall, kind)), None)
        if offered is None:
            raise AcmeError(f"{self._url} offers no {kind.typ} challenge for '{domain}': use another plugin")
        response, text = offered.response_and_validation(self._key)
        alone = order.update(body=order.body.update(authorizations=[authorization.uri]))
        proof = Proof(domain, text, "" if by_dns else offered.chall.path)
        with publish(proof), self._asking(f"validate '{domain}'"):
            self._client.answer_challenge(offered, response)
            self._client.poll_authorizations(alone, _deadline(VALIDATION_SECONDS))

    @property
    def _account(self) -> messages.RegistrationResource:
        assert self._client.net.account is not None
        return self._client.net.account

    @contextmanager
    def _asking(self, what: str) -> Iterator[None]:
        try:
            yield
        except (FetchError, errors.Error, requests.RequestException, *_MALFORMED) as err:
            raise AcmeError(f"unable to {what} at {self._url}: {_cause(err)[:500]}") from None


def _details(account: messages.RegistrationResource) -> Any:
    """The library cannot serialize an external account binding that it has parsed."""
    return account.body.update(external_account_binding=None).to_json()


def _cause(err: Exception) -> str:
    if isinstance(err, errors.ValidationError):
        found = [each.error for failed in err.failed_authzrs for each in failed.body.challenges if each.error]
        return _cause(found[0])
    if isinstance(err, errors.IssuanceError):
        return _cause(err.error)
    if isinstance(err, messages.Error):
        advice = _REGISTER_AGAIN * (err.code == "accountDoesNotExist")
        return " ".join(f"{err.detail or err.description} ({err.code or err.typ}){advice}".split())
    if isinstance(err, errors.TimeoutError):
        return "it is still undecided; try again later"
    return str(err) if isinstance(err, FetchError) else "its response is not that of an ACME server"


def _deadline(seconds: int) -> datetime.datetime:
    return datetime.datetime.now() + datetime.timedelta(seconds=seconds)  # noqa: DTZ005 - as in the library
