"""The handshake that starts a connection to the guest agent: ``guest-sync-delimited``. Pure.

The agent's channel outlives connections. It may hold half a command from an earlier client, and responses
that came too late for it.
"""

from __future__ import annotations

import json
from typing import Final

DELIMITER: Final = b"\xff"
"""Never part of JSON. It resets the agent's parser, and precedes the agent's response."""
MAX_RESPONSE_BYTES: Final = 256
"""The response is about 30 bytes. The guest is not trusted, so nothing longer is buffered."""


class AgentSync:
    """One handshake. ``token`` must differ from that of every earlier connection."""

    def __init__(self, token: int) -> None:
        self._token = token
        self._tail = b""

    def request(self) -> bytes:
        """Return the bytes to send first."""
        command = {"execute": "guest-sync-delimited", "arguments": {"id": self._token}}
        return DELIMITER + json.dumps(command).encode() + b"\n"

    def received(self, data: bytes) -> bool:
        """Consume bytes from the agent; return True once they end with the response to `request`."""
        self._tail = (self._tail + data)[-MAX_RESPONSE_BYTES:]
        _, delimiter, response = self._tail.rpartition(DELIMITER)
        if not delimiter or not response.endswith(b"\n"):
            return False
        try:
            return bool(json.loads(response) == {"return": self._token})
        except ValueError:
            return False
