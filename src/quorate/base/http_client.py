"""One HTTP request to a server outside the cluster, limited in time and size. Slow to import."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from typing import Final

import aiohttp

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError
from quorate.base.tls_client import client_context

MAX_RESPONSE: Final = 1 << 20


class FetchError(QuorateError):
    """There was no complete response. The text gives the cause, without the proxy's password."""


@dataclass(frozen=True, slots=True)
class Reply:
    """``headers``: the values of a repeated header are joined by commas."""

    status: int
    headers: Mapping[str, str]
    body: bytes


def fetch(
    method: str, url: str, headers: Mapping[str, str], body: object, *, proxy: str, seconds: float
) -> Reply:
    """``body``: bytes, a form or None. ``seconds``: however slowly the response trickles in.

    Redirects are not followed: they would take the request's secrets to another server.
    """
    try:
        return asyncio.run(_fetch(method, url, headers, body, proxy, seconds))
    except TimeoutError:
        raise FetchError(f"no complete response within {seconds:g} s") from None
    except aiohttp.ClientConnectorCertificateError as err:
        cause = getattr(err.certificate_error, "verify_message", "").rstrip(".")
        advice = "a private CA belongs in /usr/local/share/ca-certificates; then run update-ca-certificates"
        raise FetchError(f"certificate verify failed for {err.host} ({cause}): {advice}") from None
    except aiohttp.ClientConnectorError as err:
        raise FetchError(re.sub(r" ssl:(<.*?>|\w+)", "", str(err))) from None
    except (aiohttp.ClientError, OSError, ValueError) as err:  # their texts may quote the proxy's password
        raise FetchError(type(err).__name__) from None


async def _fetch(
    method: str, url: str, headers: Mapping[str, str], data: object, proxy: str, seconds: float
) -> Reply:
    async with (
        aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=seconds)) as session,
        session.request(
            method,
            url,
            data=data,
            headers=headers,
            proxy=proxy or None,
            ssl=client_context(),
            allow_redirects=False,
        ) as response,
    ):
        body = bytearray()
        while piece := await response.content.read(MAX_RESPONSE):
            body += piece
            if len(body) > MAX_RESPONSE:
                raise FetchError(f"HTTP status {response.status}, with a response of more than 1 MiB")
        received = {name: ", ".join(response.headers.getall(name)) for name in response.headers}
        return Reply(response.status, received, bytes(body))
