"""Changes the network of a running node, and rolls back a change that cuts it off."""
