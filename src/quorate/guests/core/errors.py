"""The error of all operations on guests."""


class GuestError(Exception):
    """An operation on a guest was refused or failed; the message gives the reason."""
