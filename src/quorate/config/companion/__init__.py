"""Companion files keep the settings that only quorate knows where Proxmox VE does not rewrite them."""
