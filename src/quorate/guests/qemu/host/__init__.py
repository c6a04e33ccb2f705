"""What this node and its QEMU offer to VMs."""
