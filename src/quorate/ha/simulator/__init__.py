"""Runs the HA engine on scripted scenarios with simulated nodes and guests: ``pve-ha-simulator``."""
