"""Containers start, stop, reboot and change on real LXC, and leave nothing on the node."""

import inspect
import json
from urllib.parse import urlencode

import pytest

from lab.cluster import wait_read_only, wait_writable
from lab.guests.debian_container import ensure_debian_template
from tests.lab import support_warnings as warnings
from tests.lab.cluster.support_pvecm import Api, Terminal
from tests.lab.containers.support_running_containers import NODE_ADDRESS, Ct, prepare_node, upload_template
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.real.api import console_client

long = pytest.mark.long
NIC = "name=eth0,bridge=vmbr0,ip=10.9.0.100/24"
DHCP_SERVER = f"""interface vmbr0
start 10.9.0.50
end 10.9.0.50
lease_file /run/leases
opt subnet 255.255.255.0
opt router {NODE_ADDRESS}
"""
HOOK = '#!/bin/sh\necho "$2" >> /root/phases\n[ ! -e /root/veto ]\n'

RECIPES = {
    "kubernetes": """
        lxc.apparmor.profile: unconfined
        lxc.cgroup.devices.allow: a
        lxc.cap.drop:
        lxc.mount.auto: "proc:rw sys:rw"
        grep '^sysfs /sys sysfs rw' /proc/mounts; ! grep ' /proc/sys ' /proc/mounts""",
    "autodev": """
        lxc.aa_profile = unconfined
        lxc.autodev: 1
        lxc.cgroup2.devices.allow: c 10:200 rwm
        lxc.hook.autodev: sh -c "cd ${LXC_ROOTFS_MOUNT}/dev; mknod -m 666 tunnel c 10 200"
        : > /dev/tunnel""",
    "group-map": """
        mp0: /srv/video,mp=/video
        lxc.idmap: u 0 100000 65536
        lxc.idmap: g 0 100000 44
        lxc.idmap: g 44 44 1
        lxc.idmap: g 45 100045 65491
        lxc.cgroup2.devices.allow: c 226:* rwm
        lxc.mount.entry: /dev/missing dev/dri none bind,optional,create=dir
        test $(stat -c %g /video) = 44""",
    "physical-nic": f"""
        net0: {NIC}
        lxc.net.1.type: phys
        lxc.net.1.link: spare0
        lxc.net.1.name: wan
        lxc.net.1.flags: up
        ip link show eth0; ip link show wan""",
    "own-veth": """
        lxc.net.0.type: veth
        lxc.net.0.link: vmbr0
        lxc.net.0.name: lan
        lxc.prlimit.nofile: 2000
        ip link show lan; grep 'open files *2000' /proc/1/limits""",
}
"""Lines that tutorials add to a config; the last is a script that shows their effect inside."""


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(nodes=2, token=None) as lab:
        for node in lab.nodes:
            prepare_node(node)
        yield lab


@pytest.fixture
def ct(lab):
    ct = Ct(lab.node("n1"), 100)
    yield ct
    ct.remove()
    assert ct.leftovers() == []


def is_reachable(ct, address):
    return ct.node.run(["ping", "-c1", "-W1", address], check=False).returncode == 0


def test_container_runs_reboots_with_pending_changes_and_stops(ct):
    ct.node.run(
        ["sh", "-ec", "mkdir -p /var/lib/vz/snippets; cd /var/lib/vz/snippets; cat > h; chmod +x h"],
        input=HOOK,
    )
    ct.create("--net0", NIC, "--hookscript", "local:snippets/h", "--hostname", "web")
    ct.pct("start")
    ct.wait(lambda: is_reachable(ct, "10.9.0.100"), "its address")
    assert ct.sh("hostname; cat /proc/1/uid_map").split() == ["web", "0", "100000", "65536"]
    assert "CT 100 already running" in ct.refusal("start")
    assert ct.pct("exec", "--", "sh", "-c", "exit 7", check=False).returncode == 7

    ct.pct("set", "--tty", "4")
    assert "[pve:pending]" in ct.config()
    before = ct.init()
    ct.sh("kill 1")  # its init then reboots
    ct.wait(lambda: ct.init() not in ("", before), "the reboot")
    assert "[pve:pending]" not in ct.config()
    ct.sh("test -c /dev/tty4")

    ct.pct("shutdown")
    assert ct.leftovers() == []
    assert ct.node.read_file("/root/phases").split() == ["pre-start", "post-start", "pre-stop", "post-stop"]
    ct.node.write_file("/root/veto", "")
    assert "hookscript error for 100 on pre-start" in ct.refusal("start")
    assert ct.init() == ""


def test_mounts_devices_and_nics_are_added_live(ct):
    ct.node.run(["sh", "-ec", "mkdir -p -m 777 /srv/shared; echo hello > /srv/shared/file"])
    ct.create().pct("start")
    ct.sh("ln -s /etc /trap")
    ct.pct(
        *("set", "--mp0", "local:0.01,mp=/data", "--mp1", "/srv/shared,mp=/mnt/ro,ro=1", "--net0", NIC),
        *("--dev0", "/dev/net/tun,gid=5,deny-write=1"),
    )
    assert ct.sh("touch /data/x; cat /mnt/ro/file; stat -c '%a %g' /dev/net/tun") == "hello\n660 5"
    assert "Read-only" in ct.sh("mount -o remount,bind,rw /mnt/ro || touch /mnt/ro/x", check=False)
    assert "not permitted" in ct.sh(": > /dev/net/tun", check=False)
    ct.wait(lambda: is_reachable(ct, "10.9.0.100"), "the new NIC")

    config = ct.config()
    text = ct.refusal("set", "--net0", "name=eth0,bridge=missing", "--mp2", "/srv/shared,mp=/trap/x")
    assert "bridge 'missing' does not exist" in text
    assert "unable to mount mp2" in text
    assert ct.config() == config

    ct.pct("set", "--net0", f"name=eth0,bridge=vmbr0,ip=10.9.0.101/24,gw={NODE_ADDRESS}", "--delete", "mp0")
    assert is_reachable(ct, "10.9.0.101")
    assert "10.9.0.100" not in ct.sh("ip address; cat /etc/network/interfaces")
    assert f"default via {NODE_ADDRESS}" in ct.sh("ip route")
    ct.pct("stop")
    assert "unused0: local:100/vm-100-disk-1.raw" in ct.config()


@long
def test_failed_starts_name_the_cause_and_leave_nothing(ct):
    ct.create("--net0", NIC, "--entrypoint", "/missing")
    assert 'Failed to exec "/missing"' in ct.refusal("start")
    assert ct.leftovers() == []
    assert "lxc-start 100" in ct.refusal("start", "--debug")
    ct.pct("set", "--delete", "entrypoint", "--dev0", "/dev/missing")
    assert "dev0: the device '/dev/missing' does not exist" in ct.refusal("start")
    assert ct.leftovers() == []
    ct.pct("set", "--delete", "dev0", "--net1", "name=eth1,bridge=vmbr0,mtu=9000")
    assert "net1: its MTU 9000 is larger" in ct.refusal("start")
    assert ct.node.run(["lxc-start", "-F", "-n", "100"], check=False).returncode != 0
    assert ct.init() == ""


@long
@pytest.mark.parametrize("end", ["poweroff", "kill-lxc", "systemctl-stop"])
def test_node_is_released_however_the_container_ends(ct, end):
    ct.create("--net0", NIC).pct("start")
    ct.wait(lambda: is_reachable(ct, "10.9.0.100"), "its boot")
    ct.pct("set", "--tty", "1")
    if end == "poweroff":
        ct.sh("poweroff -f", check=False)
    elif end == "kill-lxc":
        ct.node.run(["sh", "-c", "kill -KILL $(cat /sys/fs/cgroup/lxc.monitor/100/cgroup.procs)"])
    else:
        ct.node.systemctl("stop", "pve-container@100")
    ct.wait(lambda: ct.leftovers() == [], "the cleanup")
    assert "[pve:pending]" not in ct.config()
    ct.node.systemctl("start", "pve-container@100")
    ct.wait(ct.init, "the next start")


@long
def test_start_by_systemd_waits_for_quorum_and_fails_visibly(ct, allow_warnings):
    allow_warnings("|".join(("pve-container@100", warnings.MEMBERSHIP_CHANGE, warnings.SERVICE_RESTART)))
    node, unit = ct.node, "pve-container@100.service"
    ct.create("--net0", "name=eth0,bridge=vmbr0")
    node.run(["sed", "-i", "s/vmbr0/vmbr9/", "/etc/pve/local/lxc/100.conf"])
    assert "vmbr9" in ct.refusal("start")
    assert node.failed_units() == []  # the task has reported it
    node.systemctl("start", unit)
    ct.wait(lambda: node.failed_units() == [unit], "the unit to fail")

    ct.pct("set", "--delete", "net0")
    node.systemctl("stop", "corosync")
    try:
        wait_read_only(node)
        node.systemctl("start", unit)
        ct.wait(lambda: "CT 100 waits for quorum" in node.journal(unit), "the wait for quorum")
        assert ct.init() == ""
    finally:
        node.systemctl("start", "corosync")
    ct.wait(ct.init, "the start")
    ct.pct("stop")
    assert node.failed_units() == []


@long
def test_application_container_gets_its_environment_and_a_lease(ct):
    ct.node.write_file(
        "/run/udhcpd.conf",
        DHCP_SERVER,
    )
    ct.create("--entrypoint", "sleep '1000'", "--net0", "name=eth0,bridge=vmbr0,ip=dhcp,host-managed=1")
    variables = ["PATH=/bin", "QUOTED=a 'b' $(c) # d", "LD_PRELOAD=/missing.so"]
    lines = "".join(f"lxc.environment.runtime: {variable}\n" for variable in variables)
    ct.node.write_file("/etc/pve/local/lxc/100.conf", ct.config() + lines)
    with ct.node.start_process(["busybox", "udhcpd", "-f", "/run/udhcpd.conf"]):
        ct.pct("start")
        ct.wait(lambda: is_reachable(ct, "10.9.0.50"), "the lease")
    assert set(variables) <= set(ct.sh("cat /proc/1/environ").split("\0"))
    assert "LD_PRELOAD" not in ct.node.read_file("/var/lib/lxc/100/config")
    assert "container did not stop" in ct.refusal("shutdown", "--timeout", "1")  # sleep ignores the signal
    ct.pct("shutdown", "--timeout", "1", "--forceStop")
    assert ct.leftovers() == []


@long
def test_config_with_raw_lines_and_unallocated_pending_volume_starts(ct):
    """As Proxmox VE and community scripts write it."""
    ct.create("--unprivileged", "0", "--features", "nesting=1,fuse=1,mknod=1", "--console", "0")
    ct.node.write_file(
        "/etc/pve/local/lxc/100.conf",
        f"#notes\n{ct.config()}future: 1\nlxc.cgroup2.devices.allow: c 10:200 rwm\nlxc.cap.drop:\n"
        "lxc.mount.entry: /dev/net/tun dev/net/tun none bind,create=file\n\n"
        "[pve:pending]\nmp0: local:0.01,mp=/new\nnet0: name=eth0,bridge=vmbr0\n",
    )
    output = ct.pct("start")
    assert "'mknod' has no effect" in output.stdout + output.stderr
    assert "'future'" in output.stdout + output.stderr
    ct.sh(": > /dev/net/tun; test -c /dev/fuse; grep ' /new ' /proc/mounts; ip link show eth0")
    assert "hwaddr=" in ct.config()


@long
@pytest.mark.parametrize("name", RECIPES)
def test_common_raw_lines_take_effect(ct, name):
    lines, _, script = inspect.cleandoc(RECIPES[name]).rpartition("\n")
    prepare = (
        "install -d -g 44 /srv/video; echo root:44:1 >> /etc/subgid; ip link add spare0 type veth || true"
    )
    ct.node.run(["sh", "-ec", prepare])
    ct.create("--unprivileged", str(int("lxc.idmap" in lines)))
    ct.node.write_file("/etc/pve/local/lxc/100.conf", f"{ct.config()}{lines}\n")
    ct.pct("start")
    ct.sh(script)


@long
def test_line_that_lxc_refuses_is_named(ct):
    config = ct.create().config()
    for line, cause in (("lxc.include: /missing.conf", "/missing.conf"), ("lxc.bogus: 1", "lxc.bogus")):
        ct.node.write_file("/etc/pve/local/lxc/100.conf", f"{config}{line}\n")
        assert cause in ct.refusal("start")
    assert "its line 'lxc.bogus'" in " ".join(ct.node.run(["pvecm", "doctor"], check=False).stdout.split())


@long
def test_misspelled_key_does_not_make_a_container_privileged(ct):
    config = ct.create().config()
    ct.node.write_file("/etc/pve/local/lxc/100.conf", config.replace("unprivileged", "unpriviliged"))
    assert "no line 'unprivileged: 1'" in ct.refusal("start")
    assert ct.init() == ""


def test_push_and_pull_stay_inside_the_container(ct):
    ct.create().pct("start")
    ct.node.write_file("/root/secret", "of the node")
    ct.node.write_file("/root/upload", "uploaded")
    ct.sh("ln -s /root/secret /tmp/link; mkfifo /tmp/fifo; echo app:x:7:7::/:/bin/sh >> /etc/passwd")
    assert "No such file" in ct.refusal("pull", "/tmp/link", "/root/copy")
    assert "not a regular file" in ct.refusal("pull", "/tmp/fifo", "/root/copy")
    ct.node.run(["test", "!", "-e", "/root/copy"])
    ct.pct("push", "/root/upload", "/tmp/link", "--user", "app", "--group", "9", "--perms", "640")
    assert ct.node.read_file("/root/secret") == "of the node"
    assert ct.sh("stat -c '%u %g %a' /root/secret") == "7 9 640"
    ct.pct("pull", "/tmp/link", "/root/copy")
    assert ct.node.read_file("/root/copy") == "uploaded"
    assert ct.node.run(["stat", "-c", "%a", "/root/copy"]).stdout.strip() == "640"
    ct.sh("echo old > /tmp/old; chmod 755 /tmp/old")
    ct.node.run(["chmod", "600", "/root/upload"])
    for name in ("new", "old"):
        ct.pct("push", "/root/upload", f"/tmp/{name}")
    assert ct.sh("stat -c %a /tmp/new /tmp/old").split() == ["600", "700"]


def test_container_whose_config_was_moved_does_not_start_twice(ct, lab):
    ct.create().pct("start")
    ct.node.run(["mv", "/etc/pve/nodes/n1/lxc/100.conf", "/etc/pve/nodes/n2/lxc/"])
    assert "CT 100 still runs on node 'n1'" in Ct(lab.node("n2"), 100).refusal("start")
    ct.pct("stop", "--skiplock", "1")
    assert ct.leftovers() == []
    ct.node.run(["mv", "/etc/pve/nodes/n2/lxc/100.conf", "/etc/pve/nodes/n1/lxc/"])


@long
def test_status_and_console_are_available_on_another_node(ct, lab, allow_warnings):
    allow_warnings("authentication failure.*not a PVEVNC ticket")
    ct.create("--net0", NIC, "--cmode", "shell", "--hostname", "web")
    n2 = lab.node("n2")
    api = Api(n2, n2)
    path = "/nodes/n1/lxc/100"
    api.wait_task("n1", api.call("POST", f"{path}/status/start").data)
    assert api.call("GET", f"{path}/status/current").data["status"] == "running"
    ct.wait(lambda: api.call("GET", "/cluster/resources", {"type": "vm"}).data[0].get("disk"), "its usage")
    assert "10.9.0.100/24" in [nic.get("inet") for nic in api.call("GET", f"{path}/interfaces").data]

    console = api.call("POST", f"{path}/termproxy").data
    assert api.call("GET", f"{path}/vncwebsocket", {"port": console["port"], "vncticket": "x"}).status != 200
    client = inspect.getsource(console_client)
    target = f"/api2/json{path}/vncwebsocket?" + urlencode(
        {"port": console["port"], "vncticket": console["ticket"]}
    )
    headers = {"Cookie": "PVEAuthCookie=" + api.ticket["ticket"].replace("/", "%2F").replace("+", "%2B")}
    script = f"""{client}
client = WebSocketClient(8006, {target!r}, {headers!r})
client.send({f"root@pam:{console['ticket']}" + chr(10)!r}.encode())
client.until(b"# ")
client.send(typed("echo I am $(hostname); exit\\n"))
client.until(b"I am web")
"""
    n2.python(script)


@long
def test_debian_is_reached_by_ssh_and_console_and_reboots_from_inside(ct):
    upload_template(ct.node, ensure_debian_template(), "local:vztmpl/debian.tar.zst")
    options = ("--net0", NIC, "--features", "nesting=1", "--ssh-public-keys", "/root/.ssh/id_rsa.pub")
    ct.create(*options, template="local:vztmpl/debian.tar.zst", rootfs="local:1").pct("start")

    def ssh(command):
        argv = [
            "ssh",
            "-oStrictHostKeyChecking=accept-new",
            "-oUserKnownHostsFile=/root/ct",
            "-oBatchMode=yes",
        ]
        return ct.node.run([*argv, "-oConnectTimeout=5", "10.9.0.100", command], check=False).stdout.strip()

    ct.wait(lambda: ssh("cat /proc/1/comm") == "systemd", "SSH")
    with Terminal(ct.node, "pct console 100") as terminal:
        terminal.expect("Connected to tty 1")
        terminal.type("\n")
        terminal.expect("CT100 login:")
        terminal.type("\x01q")
        assert terminal.end() == 0
    ssh("touch /run/old-boot /root/kept; reboot")
    ct.wait(lambda: ssh("test ! -e /run/old-boot && ls /root/kept"), "SSH after the reboot")
    ct.pct("reboot")
    ct.pct("shutdown")  # so early that systemd may not handle signals yet
    assert ct.leftovers() == []


@long
@pytest.mark.timeout(900)
def test_onboot_container_is_shut_down_and_started_with_its_node(new_lab):
    node = new_lab(nodes=1).node("n1")
    prepare_node(node)
    ct = Ct(node, 100).create("--onboot", "1")
    ct.pct("start")
    node.reboot()
    ct.wait(ct.init, "the start at boot")
    tasks = json.loads(
        node.run(
            ["pvesh", "get", "/nodes/n1/tasks", "--typefilter", "vzshutdown", "--output-format", "json"]
        ).stdout
    )
    assert [task["status"] for task in tasks] == ["OK"]


@long
@pytest.mark.timeout(1200)
def test_containers_follow_startall_migrateall_stopall_and_a_node_rename(new_cluster):
    lab = new_cluster(nodes=2, token=None)
    n1, n2 = lab.nodes
    for node in lab.nodes:
        prepare_node(node)
    first, second = Ct(n1, 100).create("--onboot", "1", "--net0", NIC), Ct(n1, 101).create()
    n1.run(["pvenode", "startall"], timeout=300)
    init = first.init()
    assert init
    assert second.init() == ""

    n1.run(["pvecm", "node", "rename", "n1", "alpha"], timeout=600)
    assert first.init() == init
    first.pct("set", "--mp0", "local:0.01,mp=/data")
    first.sh("echo kept > /data/file; kill 1")  # its init then reboots
    first.wait(lambda: first.init() not in ("", init), "the reboot under the new name")

    n1.run(["pvenode", "migrateall", "n2", "--max-workers", "1"], timeout=600)
    assert first.leftovers() == []
    assert Ct(n2, 100).sh("cat /data/file") == "kept"
    assert Ct(n2, 101).pct("status").stdout == "status: stopped\n"
    n2.run(["pvenode", "startall", "--force", "1"], timeout=300)
    assert Ct(n2, 101).init()
    n2.run(["pvenode", "stopall"], timeout=300)
    assert Ct(n2, 100).leftovers() == Ct(n2, 101).leftovers() == []


@long
def test_container_starts_elsewhere_after_its_node_has_crashed_and_returned(new_cluster, allow_warnings):
    allow_warnings(NODE_FAILURE)
    n1, n2 = nodes = new_cluster(nodes=2, token=None).nodes
    for node in nodes:
        prepare_node(node)
    ct = Ct(n1, 100).create("--start", "1")
    n1.power_cut()
    n1.power_on()
    for node in nodes:
        wait_writable(node)
    ct.pct("migrate", "n2")
    Ct(n2, 100).pct("start")
    assert Ct(n2, 100).init()
