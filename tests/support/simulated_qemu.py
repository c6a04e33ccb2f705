"""QEMU's mirror job and migration as seen through QMP, with the ways in which the real one fails.

As in QEMU, a failed job vanishes from the list unless it was started with ``auto-dismiss: false``, a ready
copy lags unless it is ``write-blocking``, a job on a hanging storage neither advances nor ends, and a
write-blocking job that ends abnormally under a running guest crashes it.
tests/real/vms/test_block_jobs.py shows the same on the real thing.
"""

from __future__ import annotations

from quorate.base.clock import Clock
from quorate.guests.qemu.qmp.monitor import MonitorError, RefusedError

FULL = "No space left on device"
TICK = 5.0
"""Seconds that pass at every wait, so that timeouts take few steps."""


class SimulatedQemu:
    """A monitor of a VM with one disk. ``written``, ``copied``: the writes on the disk and on its copy."""

    def __init__(self, key="scsi0", size=1 << 20):
        self.device, self.node, self.size = f"drive-{key}", "old", size
        self.written = self.copied = 0
        self.job = None
        self.targets = {}
        self.migration = None
        self.full = self.hangs = self.gone = self.paused = self.disconnected = False
        self.commands = []
        self.now = 0.0
        self.clock = Clock(monotonic=lambda: self.now, sleep=self.wait_for_event)

    def write(self):
        """The guest writes and flushes a block."""
        if self.paused or (self.job and self.job["status"] == "pending"):
            return  # held
        self.written += 1
        if self.node != "old":
            self.copied = self.written
        elif self.job and self.job["status"] != "concluded" and self.job["copy-mode"] == "write-blocking":
            self._copy()

    def execute(self, command, arguments=None, *, seconds=None, oob=False):
        self.commands.append(command)
        if self.gone:
            raise MonitorError("connection refused")
        return getattr(self, f"_{command.replace('-', '_')}")(**{"given": arguments} if arguments else {})

    def wait_for_event(self, seconds):
        self.now += TICK if seconds else 0

    def close(self):
        pass

    # Block jobs

    def _query_block(self):
        cache = {"direct": True, "no-flush": False}
        image = {"node-name": self.node, "backing_file_depth": 0, "drv": "raw", "ro": False, "cache": cache}
        image |= {"file": f"/{self.node}", "image": {"virtual-size": self.size}}
        return [{"device": "drive-ide2"}, {"device": self.device, "inserted": image}]

    def _blockdev_add(self, given):
        self.targets[given["node-name"]] = given["driver"]

    def _query_named_block_nodes(self, given):
        return [{"node-name": name, "drv": driver} for name, driver in self.targets.items()]

    def _blockdev_del(self, given):
        if given["node-name"] in (self.node, self.job and self.job["target"]):
            raise RefusedError(100, "blockdev-del", "Node is in use")
        del self.targets[given["node-name"]]

    def _blockdev_mirror(self, given):
        defaults = {"auto-dismiss": True, "auto-finalize": True, "copy-mode": "background", "speed": 0}
        self.job = defaults | given | {"status": "running", "ready": False, "goal": None}
        self.job |= {"io-status": "ok", "busy": False}
        self.disconnected = False
        self.copied = -1

    def _query_block_jobs(self):
        job = self.job
        if job and job["status"] in ("running", "ready") and (job["goal"] or not job["ready"]):
            self._advance()
        return [self.job | {"offset": self.copied + 1, "len": self.written + 1}] if self.job else []

    def _advance(self):
        if self.job["goal"] == "abort":
            if self.disconnected or not self.hangs:
                self._conclude("Operation canceled")
        elif self.disconnected:
            self._fail("failed", "Input/output error")
        elif self._copy() and not self.hangs:  # the flush hangs even if nothing is left to copy
            if not self.job["goal"]:
                self.job |= {"status": "ready", "ready": True}
            elif self.job["auto-finalize"]:
                self._job_finalize({})
            else:
                self.job["status"] = "pending"

    def _copy(self):
        if self.copied < self.written and (self.full or self.disconnected):
            self._fail(*(("nospace", FULL) if self.full else ("failed", "Input/output error")))
            return False
        if not self.hangs:
            self.copied = self.written
        return True

    def _fail(self, status, error):
        if self.job.get("on-target-error") == "stop":
            self.job |= {"io-status": status, "status": "standby"}
        else:
            self._check_quiet()
            self._conclude(error)

    def _check_quiet(self):
        if self.job["copy-mode"] == "write-blocking" and self._query_status()["running"]:
            raise AssertionError("QEMU crashes: the job ended while the guest may be writing")

    def _conclude(self, error=None):
        self.job |= {"status": "concluded", "ready": False} | ({"error": error} if error else {})
        if self.job["auto-dismiss"]:
            self.job = None

    def _set_goal(self, verb, goal):
        if not self.job or self.job["status"] == "concluded":
            raise RefusedError(100, verb, f"Job '{self.device}' cannot accept command verb '{verb}'")
        if self.job["status"] == "standby" and goal != "abort":
            raise RefusedError(100, verb, f"The block job for device '{self.device}' is currently paused")
        self.job["goal"] = goal
        if self.job["status"] == "pending":
            self._conclude("Operation canceled")
        elif goal == "abort":
            self._check_quiet()
            self.job["status"] = "running"

    def _block_job_cancel(self, given):
        is_soft = self.job and self.job["ready"] and not given.get("force")
        self._set_goal("cancel", "finish" if is_soft else "abort")

    def _block_job_complete(self, given):
        self._set_goal("complete", "switch")

    def _job_finalize(self, given):
        if self.job["goal"] == "switch":
            self.node = self.job["target"]
        self._conclude()

    def _job_dismiss(self, given):
        assert self.job["status"] == "concluded"
        self.job = None

    def _blockdev_reopen(self, given):
        pass

    def _query_yank(self):
        return [
            {"type": "block-node", "node-name": name} for name, drv in self.targets.items() if drv == "nbd"
        ]

    def _yank(self, given):
        self.disconnected = True

    # Migration

    def _query_status(self):
        running = not self.paused and self.migration not in ("pre-switchover", "completed")
        return {"status": "running" if running else "paused", "running": running}

    def _stop(self):
        self.paused = True

    def _cont(self):
        self.paused = False

    def _query_kvm(self):
        return {"enabled": True}

    def _query_migrate_capabilities(self):
        return []

    def _migrate_set_capabilities(self, given):
        pass

    def _migrate_set_parameters(self, given):
        pass

    def _migrate(self, given):
        self.migration = "setup"

    def _query_migrate(self):
        self.migration = {"setup": "active", "active": "pre-switchover"}.get(self.migration, self.migration)
        return {"status": self.migration, "ram": {"transferred": 1, "total": 1, "remaining": 0}}

    def _migrate_continue(self, given):
        self.migration = "completed"

    def _migrate_cancel(self):
        if self.migration not in (None, "completed"):
            self.migration = "cancelled"
