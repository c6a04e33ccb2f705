"""What the problems of HA, replication and protection mean, by code."""

from typing import Final

MEANINGS: Final = {
    "HA_NO_MASTER": "Until a node takes over, no managed guest is started, stopped, migrated or recovered.",
    "HA_LRM_DOWN": (
        "The node does not start or stop managed guests. If its watchdog is armed, those guests are paused"
        " where that is possible, and a node whose LRM hangs is reset."
    ),
    "HA_NO_WATCHDOG": "Without a working watchdog a node cannot be fenced, so HA starts no guest there.",
    "HA_SERVICE_ERROR": (
        "HA gave up on the guest, and does not touch it until it is disabled and enabled again."
    ),
    "HA_GUESTS_PAUSED": (
        "The node could not renew its lock. Each guest resumes once the cluster confirms that it has not run"
        " elsewhere, and is killed here otherwise. Restore the quorum; a reboot would lose their memory."
    ),
    "HA_SERVICE_WAITS": (
        "The guest should run, but HA waits for its storage, for its node to be fenced, or for another node."
    ),
    "HA_MOVE_FAILING": (
        "The guest keeps running where it is, but its node is not emptied and its rules are not met."
    ),
    "HA_NO_MAJORITY": (
        "It does not prove that the absent nodes are quiet, so HA recovers no guest from them until they"
        " are confirmed to be off."
    ),
    "HA_CONFIG": (
        "HA leaves the resources that a broken line affects as they are, and ignores conflicting rules."
    ),
    "HA_NO_FAILOVER": "No other node can take the guest, so it would stay down until its node is back.",
    "HA_MEMORY": (
        "That would keep managed guests down until a node has room. With 'overcommit', HA would start"
        " them anyway, and their new node may swap or kill processes."
    ),
    "HA_COROSYNC_TOO_SLOW": (
        "No node can renew its lock until Corosync has dropped the failed one. If that outlasts the"
        " watchdog, every node that runs managed guests is reset."
    ),
    "HA_QUORUM_AT_RISK": (
        "The remaining nodes would have no majority, and could not recover guests. Without quorum, their"
        " own managed guests are paused or stopped. Two nodes need a QDevice."
    ),
    "HA_POWER_FENCING": (
        "A node without working power fencing is fenced by its watchdog, which takes up to two minutes."
    ),
    "HA_DISARMED": "No guest is recovered after a node failure until HA is armed again.",
    "HA_MAINTENANCE": (
        "It takes no managed guests, not even after another node fails. This persists across reboots."
    ),
    "HA_WATCHDOG_RESET": (
        "All its guests were stopped without a shutdown. Unless the cause is fixed, this may happen again."
    ),
    "REPLICATION_FAILING": (
        "Its replica gets older, and a failover would lose all that the guest has written since."
    ),
    "REPLICA_OUTDATED": (
        "A failover would lose all that the guest has written since, or wait until you accept that loss."
    ),
    "REPLICA_MISSING": (
        "It was deleted or changed, or its storage is unavailable. A failover may lose its data."
    ),
    "REPLICA_HELD": (
        "If the guest's node fails before the next run, the guest stays down until you accept the loss."
    ),
    "REPLICA_LOST_WRITES": (
        "The guest continued from an older replica or a backup."
        " Its former disk takes space until you delete it with 'pvesm free'."
    ),
    "REPLICATION_CONFIG": (
        "A job that is skipped protects nothing. An unreadable 'max_loss' allows no loss at all."
    ),
    "REPLICATION_ORPHANED": "It can never run again, and protects nothing.",
    "SITE_CONFLICT": "With two owners it may run twice, and its two copies diverge. With none it stays down.",
    "SITE_START_WAITS": (
        "The other site may have taken it over while this one was down, and it must not run twice."
    ),
    "SITE_MOVE_STUCK": "It may be down at both sites. The move resumes by itself once the cause is gone.",
    "SITE_RECORD_DAMAGED": "The guest does not start, and is neither sent nor received.",
    "SITE_SILENT": (
        "Standbys fall behind, and guests that are sent there would not start after a power cut of this site."
    ),
    "SITE_NODE_SILENT": "The standby falls behind until that node runs pve-sites again.",
    "SITE_STANDBY_LATE": (
        "A forced takeover would lose more writes than intended, or has no copy to start from."
    ),
    "SITE_STANDBY_UNUSABLE": "A takeover would probably not bring the guest back.",
    "SITE_COPY_PENDING": "Until the first copy has ended, the guest would be lost with its site.",
    "SITE_RUN_FAILED": "The standby is still within its limit, and the run is repeated.",
    "SITE_NOT_SENT": "The standby only has the state at which the sending ended.",
    "SITE_FIREWALL_MISSING": "After a takeover the guest would be unfiltered, or unreachable.",
    "SITE_NICS_DISCONNECTED": "After a takeover the guest would run, but nothing could reach it.",
    "SITE_NEWER_POINT": (
        "The point is kept for 14 days: copy what you need from a rehearsal of it. The finding ends after"
        " three days."
    ),
    "SITE_STANDBY_REPAIRED": (
        "It was repaired, but a storage at one of the sites may corrupt data. The finding ends after a week."
    ),
    "GUEST_UNPROTECTED": "HA manages it, but could not start it elsewhere if its node failed now.",
    "FAILOVER_DEGRADED": "HA would restart it, but with more data loss or less memory than intended.",
    "HA_SLOW_FAILOVER": "Its guests are still recovered, but only after about two minutes.",
}
