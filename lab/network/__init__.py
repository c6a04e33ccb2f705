"""The network between the nodes, and its faults."""
