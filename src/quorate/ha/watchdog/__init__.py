"""Self-fencing: the watchdog multiplexer, its client, and the report after a reset."""
