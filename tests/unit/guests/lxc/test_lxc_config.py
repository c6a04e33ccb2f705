"""LXC's configuration, ID maps and cpusets of containers. Nothing runs here."""

import random
import subprocess
from collections import Counter
from dataclasses import replace

import pytest

from quorate.config.guest import GuestFile
from quorate.guests.lxc.config import catalog, idmap, options
from quorate.guests.lxc.config.lxc_config import NO_KEYCTL, DeviceNode, NodeFacts, generate
from quorate.guests.lxc.run.cpusets import Claim, balance, cpus_text, parse_cpus

NODE = NodeFacts(
    directory="/var/lib/lxc/100",
    stage="/run/stage",
    helper="/helper",
    includes=frozenset({"debian.common.conf"}),
    controllers=frozenset({"memory", "cpu", "cpuset"}),
    apparmor=3,
    cpus="2-3",
    links={"net0": "veth100p0"},
)


def config(text, **facts):
    return generate(100, GuestFile(text).current, replace(NODE, **facts))


@pytest.mark.parametrize(
    ("text", "present", "absent"),
    [
        (
            "",
            "cgroup2.memory.swap.max = 0|net.0.type = empty|uts.name = CT100|tty.dir = lxc",
            "idmap|seccomp",
        ),
        ("ostype: debian", "include = /usr/share/lxc/config/debian.common.conf|tty.dir =", "userns"),
        ("ostype: ../x", "include = /usr/share/lxc/config/common.conf", "../x"),
        ("unprivileged: 1", "idmap = g 0 100000 65536|mount.auto = sys:mixed", "allow_nesting"),
        ("unprivileged: 1\nfeatures: force_rw_sys=1", "mount.auto = sys:rw", "sys:mixed"),
        ("lxc.idmap: b 0 200000 10", "idmap = u 0 200000 10|cgroup2.devices.allow = a", "100000"),
        ("memory: 128", "cgroup2.memory.max = 134217728|cgroup2.memory.high = 133169152", "cpu"),
        ("memory: 65536", f"cgroup2.memory.high = {(65536 - 128) << 20}", "cpu"),
        (
            "cpulimit: 0.001\ncpuunits: 99999",
            "cgroup2.cpu.max = 1000 100000|cgroup2.cpu.weight = 10000",
            "set",
        ),
        ("cores: 2", "cgroup2.cpuset.cpus = 2-3", "cpu.max"),
        ("cores: 2\nlxc.cgroup2.cpuset.cpus: 5", "cgroup2.cpuset.cpus = 5", "2-3"),
        (
            "features: nesting=1,mount=nfs",
            "apparmor.allow_nesting = 1|apparmor.raw = mount fstype=nfs,",
            "deny",
        ),
        ("console: 0", "console.path = none|cgroup2.devices.deny = c 5:1 rwm", "userns"),
        ("lxc.cap.drop:", "cap.drop =|apparmor.raw = deny mount -> /proc/,", "mqueue"),
        ("lxc.init_cmd = /own", "init.cmd = /own", "init_cmd"),
        ("lxc.net.0.type: none", "net.0.type = none", "empty"),
        ("net0: name=eth0,ip=10.0.0.2/24", "net.0.link = veth100p0|net.0.name = eth0", "10.0.0.2"),
        ("net0: name=e,ip6=fd00::2/64,gw6=fd00::1,host-managed=1", "net.0.ipv6.gateway = fd00::1", "dhcp"),
    ],
)
def test_options_become_lines(text, present, absent):
    generated = config(text)
    assert {f"lxc.{line}" for line in present.split("|")} <= set(generated.text.splitlines())
    assert [word for word in absent.split("|") if word in generated.text] == []
    assert generated.warnings == []


@pytest.mark.parametrize(
    ("text", "facts", "warning"),
    [
        ("", {"apparmor": None}, "AppArmor disabled"),
        ("cpulimit: 1", {"controllers": frozenset()}, "controller: memory, cpulimit"),
        ("", {"systemd": 252}, "nesting=1"),
        ("lxc.apparmor.profile: unconfined", {}, "replaces the generated profile"),
        ("lxc.seccomp.profile: /x", {}, "replaces the generated system call filter"),
        ("lxc.cgroup.devices.allow: a\nlxc.cgroup.relative: 0", {}, "lines: lxc.cgroup.devices.allow"),
        ("cores: 1\nunprivileged = 1", {}, "line 2 is not 'KEY: VALUE'"),
        ("mp0: /srv,mp=/a,readonly=1", {}, "readonly"),
        ("mp0: /srv,mp=/a,ro", {}, "invalid in mp0"),
        ("net0: name=eth0,tga=20", {}, "tga"),
        ("features: nesting=ja", {}, "invalid in features"),
        ("tomorrow: 1", {}, "'tomorrow'"),
    ],
)
def test_what_has_no_effect_is_named(text, facts, warning):
    (found,) = config(text, **facts).warnings
    assert warning in found


def test_config_in_the_style_of_proxmox_ve_gives_no_warning():
    text = """#notes%0A
arch: amd64
cpulimit: 1.5
cpuunits: 1024
dev0: /dev/dri/renderD128,gid=104,mode=0660
features: fuse=1,keyctl=1,mount=nfs;cifs,nesting=1
hookscript: local:snippets/hook.sh
hostname: app.example.org
mp0: tank:subvol-100-disk-1,mp=/data,acl=0,backup=1,mountoptions=noatime;discard,replicate=0,size=0T
nameserver: 192.0.2.1 2001:db8::1
net0: name=eth0,bridge=vmbr0,firewall=1,gw=192.0.2.1,hwaddr=BC:24:11:00:00:01,ip=192.0.2.9/24,type=veth
onboot: 1
ostype: openeuler
parent: before
rootfs: local-lvm:base-900-disk-0/vm-100-disk-0,size=8G
searchdomain: example.org
startup: order=2,up=30
swap: 0
tags: community-script;os
timezone: Etc/GMT+1
unprivileged: 1
unused0: local:100/vm-100-disk-2.raw
lxc.environment.runtime: A=b

[before]
snaptime: 1700000000
"""
    assert config(text).warnings == []


def test_rules_for_apparmor_4_and_keyctl_are_conditional():
    assert "allow userns," in config("features: nesting=1", apparmor=4).text
    assert "allow userns," not in config("", apparmor=4).text
    assert NO_KEYCTL in config("unprivileged: 1").seccomp_rules
    assert NO_KEYCTL not in config("unprivileged: 1\nfeatures: keyctl=1").seccomp_rules


def test_device_path_is_escaped_and_write_is_denied():
    device = DeviceNode(path="/dev/a b", source="/s", kind="c", major=1, minor=2, deny_write=True)
    text = config("", devices=[device]).text
    assert "/s dev/a\\040b none" in text
    assert "devices.deny = c 1:2 w" in text


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("lxc.rootfs.path: /", "not supported"),
        ("unprivileged: 1;", "must be 0 or 1"),
        ("memory: lots", "memory: 'lots'"),
        ("entrypoint: sh -c 'x", "entrypoint: invalid"),
        ("features: mount=a]b", "file system types"),
        ("net0: name=$(id)", "interface name"),
        ("lxc.idmap: u 0 1000 10\nlxc.idmap: u 5 5000 1", "overlap inside"),
        ("lxc.idmap: u 0 1000 10", "no gid 0"),
    ],
)
def test_unusable_config_is_refused(text, message):
    with pytest.raises(ValueError, match=message):
        config(text)


def test_environment_reaches_only_init_and_stays_text():
    variables = ["PATH=/usr/bin", "A=$(echo x) 'y' \"z\" # w", "B="]
    file = GuestFile("entrypoint: printenv A B\n")
    options.set_value(file.current, "env", "\0".join(variables))
    generated = config(file.to_text())
    assert "$(echo" not in generated.text + " ".join(generated.argv)
    done = subprocess.run(["sh", "-c", generated.init_script], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [variables[1][2:], ""]


def test_start_warns_about_exactly_the_options_that_cannot_be_set():
    keys = {*catalog.OPTIONS, *options.KEYS, "memroy", "net32"}
    nics = {key: f"name=eth{number}" for number, key in enumerate(options.NICS)}
    values = dict.fromkeys(keys, "1") | nics | {"features": "nesting=1"}
    text = "".join(f"{key}: {value}\n" for key, value in values.items())
    warnings = config(text, links=dict.fromkeys(nics, "veth")).warnings
    [unknown] = [warning for warning in warnings if warning.startswith("unknown options")]
    assert unknown == "unknown options have no effect: 'memroy', 'net32'"
    accepted = {key for key in keys if repr(key) not in unknown}
    assert accepted == {*catalog.OPTIONS, "parent"}  # snapshots set the latter


def test_subordinate_ids_may_span_several_lines():
    assert idmap.DEFAULT.not_delegated("u", "root:130000:40000\nroot:100000:30000\r\n") == []
    assert len(idmap.DEFAULT.not_delegated("u", "bob:100000:65536\nroot:100000:65535\n")) == 1


def test_mount_map_changes_only_the_named_ids():
    mapped = idmap.mount_ranges("u:1000:5:2", idmap.DEFAULT)
    assert [mapped.host_id("u", disk) for disk in (5, 6, 100000, 101002)] == [101000, 101001, 100000, 101002]
    with pytest.raises(ValueError, match="no uid"):
        mapped.host_id("u", 101000)


@pytest.mark.parametrize("seed", range(30))
def test_cpusets_are_even_and_stable(seed):
    rng = random.Random(seed)
    cpus = rng.sample(range(12), rng.randint(1, 8))
    claims = {
        vmid: Claim(frozenset(rng.sample(range(12), rng.randint(0, 4))), rng.randint(1, 5))
        for vmid in range(9)
    }
    chosen = balance(cpus, claims)
    assert all(len(chosen[vmid]) == min(claim.cores, len(cpus)) for vmid, claim in claims.items())
    load = Counter(cpu for own in chosen.values() for cpu in own)
    assert load.keys() == set(cpus)
    assert max(load.values()) - min(load.values()) <= 1
    assert balance(cpus, {vmid: replace(claims[vmid], cpus=own) for vmid, own in chosen.items()}) == chosen
    assert parse_cpus(cpus_text(cpus)) == set(cpus)


def test_empty_tags_are_no_mistake() -> None:
    assert config("tags:  \n").warnings == []
    assert "line 1" in config("unprivileged:  \n").warnings[0]


def test_only_the_console_of_an_application_is_logged() -> None:
    assert "console.logfile = /log" in config("entrypoint: app", console_log="/log").text
    for text in ("", "entrypoint: /sbin/init", "entrypoint: app\nlxc.console.logfile: /own"):
        assert "console.size" not in config(text, console_log="/log").text


def test_mount_point_below_a_covered_directory_is_reported() -> None:
    text, includes = "ostype: alpine\nmp0: /srv,mp=/run/secrets\n", frozenset({"alpine.common.conf"})
    assert "mp0: '/run/secrets' is hidden" in config(text, includes=includes).warnings[0]
    assert config(f"{text}entrypoint: app", includes=includes).warnings == []
