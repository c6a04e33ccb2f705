"""The firewall's ``.fw`` files."""
