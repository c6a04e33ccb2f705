"""``pve-firewall``."""
