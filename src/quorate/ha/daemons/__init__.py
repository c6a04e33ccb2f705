"""``pve-ha-crm`` and ``pve-ha-lrm``: they run the engine's rounds and carry out its effects."""
