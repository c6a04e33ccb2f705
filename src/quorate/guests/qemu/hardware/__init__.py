"""The virtual hardware of a VM: pure builders, one module per topic, which `command` composes."""
