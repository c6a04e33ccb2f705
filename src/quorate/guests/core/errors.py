"""The error of all operations on guests."""

from quorate.base.errors import QuorateError


class GuestError(QuorateError):
    """An operation on a guest was refused or failed; the message gives the reason."""
