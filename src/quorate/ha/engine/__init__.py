"""The decisions of HA, without I/O. The daemons and the simulators run the same code."""
