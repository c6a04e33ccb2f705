"""What runs a node: namespaces or a kernel of its own, its power supply and its watchdog."""
