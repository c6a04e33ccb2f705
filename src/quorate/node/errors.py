"""The error of operations on a node or its cluster."""


class ClusterError(Exception):
    """A cluster operation was refused or failed; the text says what was tried, why, and what to do."""
