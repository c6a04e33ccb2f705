"""The operations of ACME."""
