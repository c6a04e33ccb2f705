"""The pmxcfs process: startup, Corosync connections and corosync.conf rollout."""
