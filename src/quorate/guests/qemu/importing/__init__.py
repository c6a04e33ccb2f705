"""Imports of disk images and OVF appliances, and reassignment of disks between VMs."""
