"""``/nodes/{node}/qemu``: operations that modify VMs (guests 7.1). For reading, see `guest.status`."""
