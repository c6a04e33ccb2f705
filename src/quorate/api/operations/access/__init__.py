"""The operations below ``/access`` and ``/pools``."""
