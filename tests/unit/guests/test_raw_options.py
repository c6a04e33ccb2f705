"""What a prediction finds in a VM's ``args`` and a container's ``lxc.*`` lines."""

import shlex

import pytest

from quorate.base.settings import Settings
from quorate.config.guest import GuestFile
from quorate.guests.core.start_check import Checklist
from quorate.guests.core.start_probe import Survey
from quorate.guests.lxc.run.raw_lines import check_raw_lines
from quorate.guests.qemu.host.endpoints import check_endpoints
from quorate.node.host import Host


@pytest.fixture
def host(tmp_path):
    for name in ("srv/closed/data", "sys/fs/cgroup", "proc/sys/net/known"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "srv").chmod(0o755)
    (tmp_path / "srv/closed").chmod(0o700)
    (tmp_path / "srv/file").touch()
    (tmp_path / "sys/fs/cgroup/cgroup.controllers").write_text("cpuset")
    (tmp_path / "sys/fs/cgroup/cpuset.cpus.effective").write_text("0-3")
    return Host(settings=Settings(root=tmp_path), node="n1")


@pytest.mark.parametrize(
    ("lines", "state"),
    [
        ("lxc.hook.autodev: /var/lib/lxc/200/mount_hook.sh", "blocked"),
        ("lxc.mount.entry: /var/lib/lxc/200/rootfs/a b none bind", "ok"),
        ("lxc.hook.pre-start: /srv/file", "blocked"),
        ("lxc.hook.pre-start: /srv/hook-${LXC_NAME}.sh", "ok"),
        ('lxc.hook.pre-start: sh -c "chown 0:108 /dev/dri/renderD128"', "unknown"),
        ('lxc.hook.autodev: sh -c "mknod ${LXC_ROOTFS_MOUNT}/dev/fuse c 10 229"', "ok"),
        ("lxc.console.logfile: /srv/none/log", "blocked"),
        ("lxc.console.logfile: /srv/log", "ok"),
        ("lxc.console.logfile: /var/lib/lxc/200/log", "ok"),
        ("lxc.mount.entry: /srv/closed/data a none bind", "ok"),
        ("unprivileged: 1\nlxc.mount.entry: /srv/closed/data a none bind", "unknown"),
        ("unprivileged: 1\nlxc.mount.entry: /srv/closed a none bind,create=dir", "ok"),
        ("lxc.mount.entry: /srv a none bind,create=file", "unknown"),
        ("lxc.sysctl.net.other: 1", "blocked"),
        ("lxc.sysctl.net.known: 1\nlxc.sysctl.net.ipv4.conf.eth0.forwarding: 1", "ok"),
        ("lxc.cgroup2.io.weight: 50", "blocked"),
        ("lxc.cgroup2.cpuset.cpus: 2-7", "unknown"),
        ("lxc.cgroup2.cpuset.cpus: 2-3\nlxc.cgroup2.devices.allow: a", "ok"),
    ],
)
def test_lxc_lines(host, lines, state):
    check_raw_lines(Survey(host), checks := Checklist(), 200, GuestFile(f"{lines}\n", 200).current)
    assert checks.result().state == state


@pytest.mark.parametrize(
    ("arguments", "missing"),
    [
        ("-chardev socket,id=a,path=/srv/a.sock", "/srv/a.sock"),
        ("-chardev socket,id=a,path=/none/a.sock,server=off,reconnect=1", None),
        ("-chardev socket,id=a,path=/srv/a.sock,server=on", None),
        ("-chardev file,id=a,path=/none/log", "/none"),
        ("-serial file:/none/log", "/none"),
        ("-qmp unix:/none/a.sock,server,nowait", "/none"),
        ("-qmp unix:/var/run/qemu-server/a.sock,server,nowait", None),
        ("-vnc unix:/srv/a.sock", None),
        ("-object memory-backend-file,id=a,mem-path=/none/a", "/none"),
        ("-vnc 10.77.0.9:77", "10.77.0.9"),
        ("-serial telnet:10.77.0.9:4000,server,nowait", "10.77.0.9"),
        ("-serial tcp:10.77.0.9:4000,reconnect=1 -vnc 0.0.0.0:77 -vnc :78", None),
    ],
)
def test_args(host, arguments, missing):
    check_endpoints(host, checks := Checklist(), shlex.split(arguments))
    assert [f"'{missing}'" in blocker.text for blocker in checks.blockers] == [True] * bool(missing)
