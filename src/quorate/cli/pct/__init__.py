"""``pct``: the containers of this node, as root@pam (guests 3.3, containers 7)."""
