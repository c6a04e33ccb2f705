"""The local node: hardware, usage, network, services and logs. Contains no HTTP code."""
