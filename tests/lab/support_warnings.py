"""The warnings that belong to common scenarios, for ``allow_warnings``.

Which of them appear depends on timing, so each pattern lists all that its scenario can cause. None covers a
sign of a bug: diverged data, a malformed message, a refused cache invalidation, a failed thread.
"""

from __future__ import annotations

MEMBERSHIP_CHANGE = "|".join(
    (
        r"leaving the group: (a message was delivered without quorum|a message is lost)",
        r"leaving the group: (multicast (of \w+ )?failed|a configuration of the group does not list)",
        r"leaving the group: (the others went on without|no update from the leader)",
        r"leaving the group: (message before the first configuration|.*, which is no member)",
        r"leaving the group: (node \d+ ends a round in which it sent no state|second state from node)",
        r"does not send its state; going on without it|waiting for the state of node",
        r"nobody starts the synchronisation|request for verification could not be sent",
        r"connecting (to Corosync )?anew|reconnecting|corosync does not answer; ending",
        r"cannot send \d+ message\(s\)|too many messages wait",
        r"changes of this node are replaced by the cluster's state",
        r"what was written to .* is not stored",
    )
)
"""Nodes join, leave or are cut off, or Corosync restarts."""

SERVICE_RESTART = "|".join(
    (
        r"passing a request on failed: |event stream of .* ends: ",
        r"whether a QDevice is configured is not known|the guests' tags are not known",
        r"unable to renew the key that signs tickets: unable to read",
        r"pvestatd\S*: .*unable to (send|check|look for) .*; will try again",
        r"took no answers for \d+ s; disconnected",
    )
)
"""pmxcfs, pvedaemon or another node's API is away for a moment while clients use it."""

REPLACED_KEYS = (
    r"authentication failure; rhost=\S+ msg=|unable to renew the key that signs tickets: .*cfs-lock"
)
"""A join or a renewal of secrets invalidates the tickets that open sessions hold."""

FAILED_JOIN = r"end task UPID:\S*:clusterjoin:|authentication failure; rhost=\S+ user=root@pam"

COROSYNC_CONF_CHANGE = "|".join(
    (
        r"corosync does not take this change while it runs|corosync .*: restarting it",
        r"cannot tell what corosync uses there|of corosync\.conf was confirmed by the others",
        r"older than version \d+ on this host|corosync-cfgtool",
    )
)
"""A valid corosync.conf reaches the nodes at different moments."""

COROSYNC_CONF_MISTAKE = "|".join(
    (
        r"corosync would refuse it|of corosync\.conf is undone|has not gone back|config_version",
        r"run 'systemctl restart corosync'|if there is no quorum run 'pvecm expected",
        r"pve-cluster\.service: (parser error: |.*parse error in config)",  # logged by 'corosync -t' itself
    )
)

KILLED_PMXCFS = "|".join(
    (
        r"init\.scope: .*pve-cluster\.service|This usually indicates unclean termination",  # from systemd
        r"took no answers for \d+ s; disconnected",
        r"one round takes longer than|ignoring the changes in the journal",
        r"a cache invalidation still hangs in the kernel",
    )
)
"""pmxcfs is killed or stopped by a signal, or its node is frozen or loses power."""

FULL_DISK = "|".join(
    (
        r"\[database\] cannot (checkpoint|write|roll back|append|truncate)",
        r"changes are answered when the database has them|read-only until the database takes writes again",
        r"reloading the database in|cannot save what the cluster replaces|can't take over the state of node",
        r"error flag is set|the database is not usable",
        r"cannot keep the confirmed corosync\.conf|No space left on device|disk is full|disk I/O error",
    )
)
