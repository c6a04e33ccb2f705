"""Offline and restart migration of containers: a `Source`, a `Target` and a `Node` for the protocol."""
