"""The firewall's operations, declared once for the cluster, nodes, VMs and containers."""
