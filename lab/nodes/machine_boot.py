"""The files that make a disk image boot as a lab node. Text only; nothing is run here.

Commands arrive over SSH on a control NIC. That NIC and its sshd are in namespaces of their own and use the
lab's base root, so they work whatever a test does to the node's network or sshd, and on plain hosts.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence

from lab.nodes.boot import COMMAND_SLICE, command_environment

INIT = "/.lab/init"
CACHED = "/.lab/cached"
"""Directories of the machine that do not change while the node runs."""
LIVE = "/.lab/live"
"""Directories of the machine that the node reads without a cache."""
CONTROL_HOST = "10.78.0.1"
CONTROL_NODE = "10.78.0.2"
SYSTEMD_TIMEOUT = 90
"""systemd's default, in seconds."""

CONTROL_UNIT = f"""[Unit]
Description=Command channel of the lab
DefaultDependencies=no
IgnoreOnIsolate=yes

[Service]
ExecStart=/usr/bin/unshare --mount --net --propagation slave /bin/sh {LIVE}/control.sh
OOMScoreAdjust=-900
"""
SSHD_CONFIG = """HostKey /run/key
AuthorizedKeysFile /run/key.pub
StrictModes no
UsePAM no
PasswordAuthentication no
LoginGraceTime 0
MaxSessions 1000
MaxStartups 100
PrintMotd no
PrintLastLog no
LogLevel ERROR
"""


def node_files(mount_exports: str, units: Mapping[str, str], slowness: int) -> dict[str, str]:
    """Return {path: content} of what the lab adds to a node's disk.

    ``mount_exports`` mounts CACHED and LIVE. ``units`` has the text of services whose timeouts are scaled.
    """
    timeout = SYSTEMD_TIMEOUT * slowness
    defaults = "".join(
        f"Default{name}Sec={timeout}\n" for name in ("TimeoutStart", "TimeoutStop", "DeviceTimeout")
    )
    files = {
        INIT: f"#!/bin/sh\nset -e\nexport PATH=/usr/sbin:/usr/bin\nmkdir -p {CACHED} {LIVE}\n"
        # Registering a session for each SSH login between nodes can outlast the client's keepalive
        "! grep -q pam_systemd /etc/pam.d/common-session ||"
        " { sed -i /pam_systemd/d /etc/pam.d/common-session; sync; }\n"
        f"{mount_exports}\n. {LIVE}/boot.sh\nexec /sbin/init\n",
        "/etc/systemd/system/lab-control.service": CONTROL_UNIT,
        "/etc/systemd/system/sysinit.target.d/lab.conf": "[Unit]\nWants=lab-control.service\n",
        "/etc/systemd/system.conf.d/lab.conf": f"[Manager]\n{defaults}",
        "/etc/systemd/system/service.d/lab.conf": "[Service]\nWatchdogSec=0\n",
        # masked: it runs `udevadm settle`, which has a fixed limit; the NICs exist before systemd starts
        "/etc/systemd/system/ifupdown-pre.service": "",
        # udev would otherwise spend a large part of the boot on terminals and other unused devices
        "/etc/systemd/system/systemd-udev-trigger.service.d/lab.conf": "[Service]\nExecStart=\n"
        "ExecStart=udevadm trigger --action=add -s block -s cpu -s misc -s net\n",
        "/etc/udev/udev.conf": f"event_timeout={2 * timeout}\n",
        # the last messages before a power cut are the interesting ones
        "/etc/systemd/journald.conf.d/lab.conf": "[Journal]\nSyncIntervalSec=2s\n",
    }
    for name, text in units.items():
        timeouts = re.findall(r"^(Timeout\w*Sec)=([1-9]\d*)(s|min|)$", text, flags=re.MULTILINE)
        if timeouts:
            lines = "".join(f"{option}={int(value) * slowness}{unit}\n" for option, value, unit in timeouts)
            files[f"/etc/systemd/system/{name}.d/lab-timeouts.conf"] = f"[Service]\n{lines}"
    return files


def bind_script(mounts: Mapping[str, str], *, read_only: bool = False) -> str:
    """Return shell lines that bind-mount {source: target}."""
    options = "bind,X-mount.mkdir" + (",ro" if read_only else "")
    return "".join(f"{shlex.join(['mount', '-o', options, *pair])}\n" for pair in mounts.items())


def control_script(nic: str) -> str:
    """Return the script that runs the command channel's sshd in new mount and network namespaces."""
    return f"""set -e
nsenter -t 1 -n ip link set {nic} netns $$
ip address add {CONTROL_NODE}/30 dev {nic}
ip link set {nic} up
cd {CACHED}/tools
for name in dev proc sys; do mount --rbind /$name $name; done
mount -t tmpfs -o mode=755 tmpfs run
mkdir run/sshd
cp {LIVE}/key {LIVE}/key.pub {LIVE}/sshd_config run
cp usr/bin/busybox run/sh  # in memory, with mkdir and nsenter built in, which makes commands cheaper
printf 'root:*:0:0::/:/run/sh\\nsshd:*:100:65534::/run/sshd:/bin/false\\n' > run/passwd
mount --bind run/passwd etc/passwd
exec chroot . /usr/sbin/sshd -D -e -f /run/sshd_config
"""


def command_script(command: str, argv: Sequence[str], env: Mapping[str, str]) -> str:
    """Return the script with which the command channel runs ``argv`` in the node, in a cgroup of its own."""
    settings = [f"{name}={value}" for name, value in command_environment(env).items()]
    enter = ["nsenter", "-t", "1", "-m", "-n", "-r", "/usr/bin/env", "-C", "/root", "-i", *settings, *argv]
    cgroup = _cgroup(command)
    return (
        f"mkdir -p {cgroup}; exec 3>&2 2>/dev/null; "  # or the shell reports "Killed" as the command's output
        f"(exec 2>&3 3>&-; echo 0 > {cgroup}/cgroup.procs; echo 0 > /proc/self/oom_score_adj; "
        f"exec {shlex.join(enter)}); status=$?; rmdir {cgroup}; exit $status"
    )


def signal_script(command: str, number: int) -> str:
    """Return the script that signals every process of a command."""
    if number == 9:
        return f"echo 1 > {_cgroup(command)}/cgroup.kill"
    return f"kill -{number} $(cat {_cgroup(command)}/cgroup.procs)"


def _cgroup(command: str) -> str:
    return f"/sys/fs/cgroup/{COMMAND_SLICE}/{command}"
