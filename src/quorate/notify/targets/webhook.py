"""Sends a notification as an HTTP request whose URL, headers and body are templates."""

from __future__ import annotations

from typing import Final

from quorate.config.notification_syntax import decode_base64, parse_pair
from quorate.config.notifications import Entry
from quorate.notify.event import Event
from quorate.notify.store import Environment
from quorate.notify.targets import http_request
from quorate.notify.templates import render

TIMEOUT: Final = http_request.TIMEOUT


def send(target: Entry, event: Event, environment: Environment) -> None:
    """Raises DeliveryError."""
    values = target.values
    secrets = {name: value or "" for name, value in map(parse_pair, target.secrets.get("secret", ()))}
    headers = [
        (name, render(value or "", event, secrets))
        for name, value in map(parse_pair, values.get("header", ()))
    ]
    method = values["method"].upper()
    body = render(decode_base64(values.get("body", "")), event, secrets).encode()
    url = render(values["url"], event, secrets)
    http_request.request(method, url, headers, None if method == "GET" else body, environment.http_proxy)
