"""``/nodes/{node}/lxc``: what changes containers. What is read of them is in `guest_status`."""
