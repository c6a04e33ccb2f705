"""Corosync's links and the nodes' addresses, and changing them in a running cluster."""
