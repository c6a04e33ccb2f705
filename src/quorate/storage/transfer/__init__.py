"""Copies the data of volumes: streams between nodes, NBD and ``qemu-img``."""
