"""Live migration of a guest that dirties its RAM: by ``qm migrate``, and by QEMU alone.

Both sides run the same guest, move it back and forth, and are timed by the same QEMU events. The guest of
the side that is not being measured is paused.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, closing

from bench import lines
from bench.measure import Figures, Report
from bench.observed_vm import ObservedVM, observed_vm
from bench.plain_qemu import DIRECTORY, SECONDS, Monitor, link_certificates, qemu, use_tls
from lab import Node, wait_for
from lab.guests.checking_guest import Pace, qemu_arguments
from lab.guests.checking_vm import ROM, CheckingVM
from quorate.guests.migration.vm.memory import CHANNELS, DEFAULT_DOWNTIME, UNLIMITED

VMID = 900
MEMORY_MIB = 1088
PACE = Pace(working_set_mib=32, pages_per_step=64, ticks_per_step=1, ballast_mib=992)
"""1 GiB in use, of which up to 62.5 MiB a second are dirtied."""
USED_MB = ((PACE.working_set_mib + PACE.ballast_mib) << 20) / 1e6
PORT = 60049
CAPABILITIES = ("auto-converge", "events", "multifd")


def measure(figures: Figures, nodes: Sequence[Node], rounds: int, report: Report) -> None:
    """Add the lines of `lines.MIGRATIONS`."""
    with observed_vm(nodes, VMID, PACE, memory=MEMORY_MIB) as vm, closing(_PlainVM(nodes)) as plain:
        vm.start()
        vm.qm("suspend")
        plain.start()
        # A guest that has booted in a process is laid out differently in the host's RAM than one that arrived
        report("RAM: warm-up")
        _migrate(vm, "insecure")
        plain.migrate("insecure")
        for number in range(rounds):
            for kind, group in lines.MIGRATIONS.items():
                report(f"RAM by {kind}, round {number + 1} of {rounds}")
                if number % 2:
                    alone, ours = plain.migrate(kind), _migrate(vm, kind)
                else:
                    ours, alone = _migrate(vm, kind), plain.migrate(kind)
                values = (ours[0], alone[0], ours[1], alone[1], ours[1] - alone[1])
                for line, value in zip(group.all, values, strict=True):
                    figures.add_value(line, value)


def _speed_and_downtime(source: Monitor, target: Monitor) -> tuple[float, float]:
    """Return MB/s and ms. The nodes share the host's clock, so their timestamps are comparable."""
    began = source.wait_event("MIGRATION", status="setup")
    stopped = source.wait_event("STOP")
    resumed = target.wait_event("RESUME")
    return USED_MB / (resumed - began), (resumed - stopped) * 1e3


def _migrate(vm: ObservedVM, kind: str) -> tuple[float, float]:
    vm.qm("resume")
    result = _speed_and_downtime(*vm.migrate_online(kind))
    vm.qm("suspend")
    return result


class _PlainVM:
    """The same guest in QEMU processes that the benchmark drives. The target resumes it by itself."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self._node, self._other = nodes
        self._guest = CheckingVM(nodes, VMID + 1)  # for its log only
        self._argv = ["-m", str(MEMORY_MIB), "-cpu", "host", *qemu_arguments(ROM, self._guest.log, PACE)]
        self._process = ExitStack()
        self._monitor: Monitor

    def start(self) -> None:
        for node in self._guest.nodes:
            link_certificates(node)
        self._guest.forget_reports()
        self._monitor = self._process.enter_context(qemu(self._node, "plain", *self._argv, paused=False))
        self._check_and_pause()

    def migrate(self, kind: str) -> tuple[float, float]:
        source = self._monitor
        source.ask("cont")
        with self._process.pop_all() as finished:
            incoming = qemu(self._other, "plain", *self._argv, "-incoming", "defer", paused=False)
            target = self._monitor = self._process.enter_context(incoming)
            self._configure(source, target, kind)
            socket = f"{DIRECTORY}/memory"
            uri = f"unix:{socket}" if kind == "secure" else f"tcp:{self._other.address()}:{PORT}"
            target.ask("migrate-incoming", uri=uri)
            if kind == "secure":
                self._forward(socket, finished)
            source.ask("migrate", uri=uri)
            result = _speed_and_downtime(source, target)
        self._node, self._other = self._other, self._node
        self._check_and_pause()
        return result

    def close(self) -> None:
        self._process.close()

    def _configure(self, source: Monitor, target: Monitor, kind: str) -> None:
        capabilities = [{"capability": name, "state": True} for name in CAPABILITIES]
        parameters = {
            "multifd-channels": CHANNELS,
            "max-bandwidth": UNLIMITED,
            "downtime-limit": round(DEFAULT_DOWNTIME * 1000),
            "tls-creds": "",
        }
        for monitor in (source, target):
            monitor.ask("migrate-set-capabilities", capabilities=capabilities)
            monitor.ask("migrate-set-parameters", **parameters)
        if kind == "tls":
            use_tls(source, "client")
            use_tls(target, "server")
            source.ask("migrate-set-parameters", **{"tls-hostname": self._other.name})

    def _forward(self, socket: str, stack: ExitStack) -> None:
        """Forward a Unix socket to the other node with SSH."""
        source, target = self._node, self._other
        source.run(["rm", "-f", socket])
        known_hosts = f"/etc/pve/nodes/{target.name}/ssh_known_hosts"
        ssh = ["ssh", "-N", "-o", f"HostKeyAlias={target.name}", "-o", f"UserKnownHostsFile={known_hosts}"]
        stack.enter_context(source.start_process([*ssh, "-L", f"{socket}:{socket}", target.address()]))
        wait_for(
            lambda: source.run(["test", "-S", socket], check=False).returncode == 0,
            timeout=SECONDS,
            what="SSH to listen",
        )

    def _check_and_pause(self) -> None:
        self._guest.wait_for_progress(self._node)
        self._monitor.ask("stop")
