"""One module per type of target, each with ``send(target, event, environment)`` and ``TIMEOUT``."""
