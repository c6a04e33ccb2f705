"""The VMs and containers that tests run."""
