"""The operations below ``/cluster``."""
