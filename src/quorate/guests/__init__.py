"""VMs and containers. The layers, from the bottom: core, the two types, replication, migration, workflows."""
