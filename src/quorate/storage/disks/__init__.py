"""The physical disks of a node: inventory, SMART, and creating storages on them."""
