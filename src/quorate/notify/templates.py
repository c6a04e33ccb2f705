"""Renders the templates of a webhook. Inserted values are never interpreted as templates. No I/O."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from quorate.config.notification_syntax import Placeholder, parse_template
from quorate.notify.event import DeliveryError, Event


def render(template: str, event: Event, secrets: Mapping[str, str]) -> str:
    """Fill in a valid template. A missing field is empty; a missing secret raises DeliveryError."""
    variables = {
        "title": event.title,
        "message": event.text,
        "severity": str(event.severity),
        "timestamp": int(event.time),
        "fields": dict(event.fields),
        "secrets": dict(secrets),
    }
    parts = parse_template(template)
    return "".join(part if isinstance(part, str) else _expand(part, variables) for part in parts)


def _expand(placeholder: Placeholder, variables: Mapping[str, Any]) -> str:
    value = variables[placeholder.variable]
    if placeholder.key is not None:
        if placeholder.variable == "secrets" and placeholder.key not in value:
            raise DeliveryError(f"a template uses the secret '{placeholder.key}', which is not defined")
        value = value.get(placeholder.key)
    if placeholder.function == "json":
        return _json(value)
    text = "" if value is None else value if isinstance(value, str) else _json(value)
    if placeholder.function == "url-encode":
        return quote(text, safe="")
    return _json(text)[1:-1] if placeholder.function == "escape" else text


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
