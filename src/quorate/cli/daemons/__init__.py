"""The programs that systemd and the daemons start."""
