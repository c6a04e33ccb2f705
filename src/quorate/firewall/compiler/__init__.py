"""Compiles the ``.fw`` files to rules, renders them for nftables, and simulates them."""
