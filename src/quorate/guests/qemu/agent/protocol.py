"""Encode commands for the guest agent and validate its responses. Pure.

The guest is not trusted. Every response is limited in size and structure before it is parsed, and the guest's
text is made printable before it becomes part of a message.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from typing import Final

from quorate.base.errors import QuorateError

MAX_RESPONSE_BYTES: Final = 4 << 20
"""Enough for `guest-get-memory-blocks` of a guest with 8 TiB."""
MAX_ELEMENTS: Final = 300_000
"""Values in one response. A parsed value takes up to 30 times the memory of its text."""
MAX_DEPTH: Final = 12
"""The agent's deepest response, `guest-get-fsinfo`, has 6 levels."""
MAX_REASON: Final = 300


class AgentError(QuorateError):
    """A command for the guest agent failed. The message never contains the command's arguments."""


class AgentUnreachableError(AgentError):
    """No agent completed the handshake, so the command was not sent."""


class AgentSilentError(AgentError):
    """The command was sent but not answered. It may still take effect."""


class AgentRefusedError(AgentError):
    """The agent returned an error; ``reason`` is its own text."""

    def __init__(self, vmid: int, command: str, reason: str) -> None:
        super().__init__(f"the guest agent of VM {vmid} refused '{command.removeprefix('guest-')}': {reason}")
        self.reason = reason


class InvalidResponseError(AgentError):
    """The guest sent something that no agent would."""

    def __init__(self, vmid: int, command: str, problem: str) -> None:
        name = command.removeprefix("guest-")
        super().__init__(f"the guest agent of VM {vmid} sent an invalid response to '{name}': {problem}")


def encode_command(command: str, arguments: Mapping[str, object] | None = None) -> bytes:
    """Return the line for a command. It has no ``id``: agents before version 4.0 reject that."""
    message = {"execute": command, **({"arguments": dict(arguments)} if arguments else {})}
    return json.dumps(message).encode() + b"\n"


def parse_response(vmid: int, command: str, line: bytes) -> object:
    """Return the result in a response. Raises AgentRefusedError or InvalidResponseError."""
    if sum(map(line.count, b",[{")) > MAX_ELEMENTS:
        raise InvalidResponseError(vmid, command, f"it has more than {MAX_ELEMENTS} values")
    try:
        # Agents pass on file and user names in whatever encoding the guest uses.
        response = json.loads(line.decode("utf-8", "replace"))
        _check_value(response, MAX_DEPTH)
    except (ValueError, RecursionError) as err:
        raise InvalidResponseError(vmid, command, "it is not valid JSON, or nested too deeply") from err
    if isinstance(response, dict) and "return" in response:
        return response["return"]
    if isinstance(response, dict) and isinstance(error := response.get("error"), dict):
        reason = str(error.get("desc", "no reason given"))[:MAX_REASON]
        raise AgentRefusedError(vmid, command, "".join(c if c.isprintable() else " " for c in reason))
    raise InvalidResponseError(vmid, command, "it has neither a result nor an error")


def _check_value(value: object, depth: int) -> None:
    """Raise ValueError for what Python parses but could not pass on as JSON."""
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError("not a finite number")
    if isinstance(value, dict | list):
        if depth == 0:
            raise ValueError("nested too deeply")
        for element in value.values() if isinstance(value, dict) else value:
            _check_value(element, depth - 1)
