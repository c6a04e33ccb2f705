"""Explains why a connection to a target failed."""

from __future__ import annotations

import socket
import ssl


def describe(error: OSError | UnicodeError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"the server's certificate is not trusted ({error.verify_message}); for a private CA, copy its "
            "certificate to /usr/local/share/ca-certificates/ and run update-ca-certificates on every node"
        )
    if isinstance(error, ssl.SSLError):
        return f"TLS failed ({error.reason}); check that the server expects TLS on this port"
    if isinstance(error, socket.gaierror | UnicodeError):
        return "unable to resolve the host name"
    return error.strerror or str(error)
