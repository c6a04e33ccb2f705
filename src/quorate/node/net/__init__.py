"""This node's network: its configuration, the guests' bridge ports, and probes."""
