"""Runs commands on another node through SSH, the way that members of a cluster do."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.base.dataclass import dataclass
from quorate.base.process.commands import DEFAULT_TIMEOUT, Result
from quorate.cluster.keys import ssh
from quorate.node.host import Host


@dataclass(frozen=True, slots=True)
class Remote:
    """An SSH target. With ``address`` None, the node's address is looked up, which may raise AddressError."""

    host: Host
    node: str
    address: str | None = None
    options: Sequence[str] = ()

    def argv(self, *command: str) -> list[str]:
        """Return the local command line. The remote shell parses ``command``: quote users' text."""
        *program, login = ssh.member_command(
            self.host, self.node, self.address or self.host.node_ip(self.node)
        )
        return [*program, *self.options, login, *command]

    def run(
        self, *command: str, timeout: float = DEFAULT_TIMEOUT, check: bool = True, echo: bool = False
    ) -> Result:
        """Run the command and wait for it; see `Runner`. Raises CommandError."""
        return self.host.run(self.argv(*command), timeout=timeout, check=check, echo=echo)


def keep_alive(interval: int, count: int) -> tuple[str, ...]:
    """Return options that disconnect after ``count`` unanswered probes, ``interval`` seconds apart."""
    return (
        "-o",
        f"ServerAliveInterval={interval}",
        "-o",
        f"ServerAliveCountMax={count}",
        *connect_within(10),
    )


def connect_within(timeout: int) -> tuple[str, ...]:
    """Return the options that limit the wait for a connection."""
    return ("-o", f"ConnectTimeout={timeout}")
