"""Recovery points, rehearsals, containers and refusals between two sites of one node each."""

from __future__ import annotations

import json
import re

import pytest

from lab import wait_for
from lab.cluster import wait_writable
from lab.guests.debian_container import ensure_busybox_template
from tests.lab.containers.support_running_containers import BUSYBOX, Ct, upload_template
from tests.lab.sites.support_sites import holds, pair, sh, status, wait_status, write

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.lab(nodes=2) as lab:
        for node in lab.nodes:
            wait_writable(node)
            sh(node, "pvesm set local --content images,rootdir,vztmpl,iso,backup")
            sh(node, "ip link add lan type bridge; ip link set lan up")
        upload_template(lab.nodes[0], ensure_busybox_template(), BUSYBOX)
        pair(*lab.nodes, "--target-bridge lan")
        yield lab


def await_data(node, vmid, key, byte):
    wait_for(
        lambda: holds(node, vmid, key, byte),
        timeout=60,
        period=1,
        what=f"byte {byte} in {key}",
        seen=lambda: status(node, vmid),
    )


def test_point_survives_what_the_other_site_does_and_a_takeover_returns_to_it(lab):
    home, away = lab.nodes
    sh(away, "qm create 100 --name native")
    sh(
        home,
        "qm create 100 --kvm 0 --memory 32 --scsi0 local:0.02 --scsi1 local:0.01 --net0 virtio,bridge=lan",
    )
    sh(
        home,
        "qm set 100 --ide2 local:cloudinit --serial0 /dev/ttyS0; echo '[OPTIONS]' > /etc/pve/firewall/100.fw",
    )
    write(home, 100, "scsi0", 1)
    write(home, 100, "scsi1", 11)
    assert "has the standby 10100" in sh(home, "ha-manager protect 100 --site away --max-loss 15s")
    assert "10100" in sh(away, "grep ^pool:site-home /etc/pve/user.cfg")
    assert away.read_file("/etc/pve/firewall/10100.fw") == "[OPTIONS]\n"

    sh(home, "qm set 100 --memory 64; qm disk unlink 100 --idlist scsi1 --force 1; qm resize 100 scsi0 +8M")
    write(home, 100, "scsi0", 2)
    await_data(away, 10100, "scsi0", 2)
    config = wait_for(
        lambda: "memory: 64" in (text := sh(away, "qm config 10100")) and text, timeout=30, what="64"
    )
    assert "scsi1:" not in config
    assert "serial0" not in config
    (point,) = status(away, 10100)["points"]

    sh(home, "qm destroy 100")
    wait_status(away, 10100, "orphaned", lambda row: any("is gone" in text for text in row["problems"]))
    sh(away, f"pvesr site takeover 10100 --force --point {point}")
    sh(away, "qm stop 10100")
    assert holds(away, 10100, "scsi0", 1)
    assert holds(away, 10100, "scsi1", 11)
    assert "memory: 32" in sh(away, "qm config 10100")
    assert len(status(away, 10100)["points"]) == 2  # the state before the takeover is one too
    assert "deleted 2 recovery points" in sh(away, "pvesr site drop-points 10100")
    assert "name: native" in sh(away, "qm config 100")


def test_container_is_rehearsed_in_isolation_and_moves_there_and_back(lab):
    home, away = lab.nodes
    here, there = Ct(home, 200), Ct(away, 200)
    options = ("--unprivileged", "1", "--mp0", "local:0.05,mp=/data")
    here.create(*options, "--net0", "name=eth0,bridge=lan,ip=10.99.0.2/24", rootfs="local:0.1").pct("start")
    here.sh("echo first > /data/file")
    sh(home, "ha-manager protect 200 --site away")

    with away.start_process(["sh", "-c", "echo $$; exec pvesr site rehearse 200 --hold 1h"]) as task:
        pid = task.stdout.readline().strip()
        for line in task.stdout:
            if "keep running" in line:
                break
        else:
            pytest.fail(sh(away, "pvesr site status 200 || true"))
        copy = Ct(away, 999_900_000)
        assert copy.sh("cat /data/file").strip() == "first"
        probe = (
            f"ip route add default dev eth0; ping -c1 -W1 {away.address()} >/dev/null && echo in || echo out"
        )
        assert copy.sh(probe).strip() == "out"
        sh(away, f"kill -TERM {pid}")
        assert task.wait(120) == 0
    assert "9999" not in sh(away, "pct list; pvesm list local")
    assert "rehearsal" not in sh(away, "ip link")
    wait_status(home, 200, "rehearsed", lambda row: "rehearsed" in row)
    assert status(home, 200)["rehearsed"] == status(away, 200)["rehearsed"]

    sh(home, "ip link add other type bridge; pvesr site set away --target-bridge other")
    here.sh("echo second > /data/file")
    sh(home, "pct set 200 --lock backup")
    assert "would keep guest 200: CT is locked" in sh(away, "pvesr site takeover 200 --dry-run", fails=True)
    sh(home, "pct unlock 200")
    sh(away, "pvesr site takeover 200")
    assert there.sh("cat /data/file; echo third > /data/file").strip() == "second"
    assert "belongs to site 'away'" in sh(home, "pct unlock 200; pct start 200", fails=True)
    sh(home, "pvesr site takeover 200")
    assert here.sh("cat /data/file").strip() == "third"
    assert "bridge=lan" in sh(home, "pct config 200")
    assert "lost" not in sh(home, "pvesm list local") + sh(away, "pvesm list local")

    sh(home, "ha-manager unprotect 200 --site away")
    sh(away, "pct destroy 200")
    wait_for(lambda: not status(home, 200), timeout=60, what="the end of the link")
    wait_for(
        lambda: "vm-200" not in sh(away, "pvesm list local"), timeout=120, period=2, what="the points' end"
    )
    assert "staging" not in sh(home, "ls -a /var/lib/vz/images/200")


def test_restore_of_an_older_backup_leaves_the_newer_data_in_a_point(lab):
    home, away = lab.nodes
    sh(home, "qm create 103 --kvm 0 --memory 32 --scsi0 local:0.01; mkdir /srv/dump")
    write(home, 103, "scsi0", 1)
    sh(home, "vzdump 103 --dumpdir /srv/dump --compress 0; ha-manager protect 103 --site away")
    for value in (2, 3):  # the hourly point has the first state
        write(home, 103, "scsi0", value)
        await_data(away, 103, "scsi0", value)
    sh(home, "qmrestore /srv/dump/*.vma 103 --force 1 --storage local")
    await_data(away, 103, "scsi0", 1)
    row = wait_status(home, 103, "the report", lambda row: "was set back" in " ".join(row["problems"]))
    point = re.search(r"--point (\d+)", " ".join(row["problems"]))[1]
    sh(away, f"pvesr site takeover 103 --force --point {point}; qm stop 103")
    assert holds(away, 103, "scsi0", 3)


def test_restore_leaves_the_newer_data_in_lost_disks_if_the_standby_was_altered(lab):
    home, away = lab.nodes
    sh(home, "qm create 104 --kvm 0 --memory 32 --scsi0 local:0.01 --scsi1 local:0.01; mkdir /srv/older")
    write(home, 104, "scsi0", 1)
    sh(home, "vzdump 104 --dumpdir /srv/older --compress 0; ha-manager protect 104 --site away")
    write(home, 104, "scsi0", 2)
    await_data(away, 104, "scsi0", 2)
    sh(home, "systemctl stop pve-sites; qmrestore /srv/older/*.vma 104 --force 1 --storage local")
    write(away, 104, "scsi1", 9)
    sh(home, "systemctl start pve-sites")
    await_data(away, 104, "scsi0", 1)
    assert sh(away, "pvesr lost").count("104-lost-") == 2
    assert sh(away, "cat /var/lib/vz/images/104/*-lost-* | tr -dc '\\2' | wc -c").strip() != "0"


def test_privileged_container_and_a_full_pool_are_refused(lab):
    home, away = lab.nodes
    Ct(home, 201).create("--unprivileged", "0", rootfs="local:0.1")
    assert "--privileged 1" in sh(home, "ha-manager protect 201 --site away", fails=True)
    assert "201" not in sh(away, "pct list")
    sh(away, "pvesr site set home --privileged 1")
    sh(home, "ha-manager protect 201 --site away")
    sh(away, "pvesr site set home --privileged 0")
    for command in ("rehearse 201", "takeover 201", "takeover 201 --force"):
        assert "--privileged 1" in sh(away, f"pvesr site {command}", fails=True)
    sh(home, "pct set 201 --memory 99")
    wait_status(home, 201, "a refused run", lambda row: "--privileged 1" in " ".join(row["problems"]))
    sh(home, "ha-manager unprotect 201 --site away")

    sh(away, "pveum pool set-limits site-home --disk 1")
    sh(home, "qm create 202 --scsi0 local:2")
    assert "site-home" in sh(home, "ha-manager protect 202 --site away", fails=True)
    assert "vm-202" not in sh(away, "pvesm list local")


def test_container_with_an_id_map_moves_only_once_its_standby_has_one(lab):
    home, away = lab.nodes
    add_map = "printf 'lxc.idmap: %s 0 100000 65536\\n' u g >> /etc/pve/lxc/203.conf"
    Ct(home, 203).create("--unprivileged", "1", rootfs="local:0.1")
    sh(away, "pveum pool set-limits site-home --disk 100")
    sh(home, f"{add_map}; ha-manager protect 203 --site away")
    wait_status(home, 203, "the report", lambda row: "its ID map" in " ".join(row["problems"]))
    assert "would lack its ID map" in sh(away, "pvesr site takeover 203", fails=True)
    sh(away, f"{add_map}; pvesr site takeover 203")
    wait_status(home, 203, "in order", lambda row: row["state"] == "ok")


def test_token_works_once_and_the_link_has_no_root(lab):
    home, away = lab.nodes
    token = away.run(["pvesr", "site", "invite", "home"]).stdout.strip()
    assert "this cluster's own" in sh(away, f"pvesr site join self {token}", fails=True)
    assert "paired already" in sh(home, f"pvesr site join other {token}", fails=True)
    sh(home, f"echo {token} | pvesr site join away -")
    assert "was used" in sh(home, f"pvesr site join away {token}", fails=True)
    assert json.loads(sh(away, "pvesh get /cluster/sites/peers --output-format json"))[0]["name"] == "home"
    assert sh(away, "ps -eo uid=,args= | awk '/[s]ites.link.process/ {print $1}'").split() == ["1900000001"]
