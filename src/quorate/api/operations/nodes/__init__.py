"""The operations below ``/nodes``."""
