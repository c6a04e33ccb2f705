"""quorate: a cluster manager for hosts that run virtual machines and containers."""

from quorate import released

__version__ = "0.6.0"

released.install()
