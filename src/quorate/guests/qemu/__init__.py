"""VMs that run on this node."""
