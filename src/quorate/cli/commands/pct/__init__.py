"""``pct``: the containers of this node, as root@pam."""
