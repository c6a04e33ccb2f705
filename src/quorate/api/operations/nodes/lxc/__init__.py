"""``/nodes/{node}/lxc``: operations that modify containers. For reading, see `guest.status`."""
