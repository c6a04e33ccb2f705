"""The firewall of hosts and guests: compiles the ``.fw`` files to nftables rules and keeps them loaded."""
