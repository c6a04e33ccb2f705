"""``/nodes/{node}/lxc``: what changes containers (guests 7.5). What is read of them is in `guest_status`."""
