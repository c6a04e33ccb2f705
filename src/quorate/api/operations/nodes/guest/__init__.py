"""The operations and permission checks that VMs and containers share."""
