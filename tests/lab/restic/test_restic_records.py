"""Backups survive restic's own commands, and a snapshot without a record proves whether it is complete."""

import base64
import json
import re

import pytest

from lab import wait_for
from lab.roots.layer import ROOT
from tests.lab.containers.support_running_containers import Ct
from tests.lab.ha.support_health import protection, sh
from tests.lab.restic.support_restic import (
    FAILED_TASKS,
    PASSWORD,
    Vm,
    add_repository,
    backups,
    restic,
    restic_node,
    volid_in,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

FORGET = "forget --keep-daily 7 --keep-weekly 4 --prune"


@pytest.fixture(scope="module")
def node(laboratories):
    with restic_node(laboratories) as node:
        yield node


@pytest.fixture(autouse=True)
def expected(allow_warnings):
    allow_warnings(FAILED_TASKS)


def snapshots(node, directory):
    return json.loads(sh(node, f"{restic(directory)} --no-lock snapshots --json"))


def lose_records(node, directory):
    for each in snapshots(node, directory):
        if "quorate-record" in each["tags"] and "failed=" not in str(each):
            sh(node, f"rm {directory}/snapshots/{each['id']}")


def test_backups_and_their_notes_survive_forget_retag_and_copy(node):
    server = "rclone serve restic /srv/rest --addr 127.0.0.1:8000 --append-only --cache-objects=false"
    sh(node, f"mkdir /srv/rest; systemd-run --unit rest {server}")
    wait_for(lambda: sh(node, "ss -Hltn sport 8000"), timeout=60, what="the server")
    add_repository(node, "rest", "rest:http://127.0.0.1:8000/", "--append-only 1")
    (vm := Vm(node, storage="rest")).write_noise(0, 1)
    volid, tool = vm.back_up(), restic("/srv/rest")
    sh(node, f"pvesh set /nodes/n1/storage/rest/content/{volid} --protected 1 --notes later")
    Vm(node, storage="rest").back_up()
    before = backups(node, "rest")
    sh(node, f"{tool} {FORGET}; {tool} tag --add mine")
    assert backups(node, "rest") == before
    sh(node, f"RESTIC_FROM_PASSWORD={PASSWORD} {restic()} copy --from-repo /srv/rest --tag qemu-{vm.vmid}")
    [copy] = backups(node).values()
    assert (copy["notes"], copy["protected"]) == ("later", 1)
    assert vm.restores(copy["volid"])
    assert "/meta/manifest.json" in sh(node, f"pvesm remove rest; {restic()} ls latest --tag qemu-{vm.vmid}")


def test_only_complete_snapshots_are_adopted(node):
    add_repository(node, "lost", "/srv/lost")
    (vm := Vm(node, storage="lost")).write_noise(0, 5)
    container = Ct(node, 200).create("--mp0", "local:0.0625,mp=/data,backup=1", "--start", "1")
    container.sh(r"mkfifo /fifo; touch /data/file /data/a.log $(printf '/a\342\202')")
    sh(node, "pct stop 200")
    log = sh(node, "vzdump 200 --storage lost --exclude-path '*.log' --cluster-config 1")
    complete = {volid_in(log), vm.back_up(options="--notes-template first")}

    sh(
        node,
        "cp /usr/bin/restic /usr/local/lib; cp /usr/bin/restic faulty; mount --bind faulty /usr/bin/restic",
    )
    try:
        for guests, fault in (
            (f"{vm.vmid} 200", "--exclude=00000001 --exclude=/rootfs/data/file > /dev/null; exit 3"),
            ("200", "; exit 3"),  # all files, as after an unreadable extended attribute
        ):
            real = '/usr/local/lib/restic "$@"'
            script = f'#!/bin/sh\ncase "$*" in *"backup --json"*) {real} {fault};; esac\nexec {real}\n'
            node.run(["tee", "/root/faulty"], input=script)
            sh(node, f"vzdump {guests} --storage lost", fails=True)
    finally:
        sh(node, "umount --lazy /usr/bin/restic")
    assert {*(before := backups(node, "lost"))} == complete

    lose_records(node, "/srv/lost")
    assert "--adopt complete" in sh(node, f"qmrestore {max(complete)} 998", fails=True)
    log = sh(node, "pvesm maintain lost --adopt unproven")
    assert (log.count("it is incomplete"), log.count("is not recorded as complete")) == (2, 3), log
    after = backups(node, "lost")
    assert {key: row["size"] for key, row in after.items()} == {
        key: row["size"] for key, row in before.items()
    }
    assert after[max(complete)]["notes"].startswith("first\nadopted")
    assert all(row["protected"] for row in after.values())
    assert vm.restores(max(complete))
    sh(node, "pvesm get-cluster-config lost configs; pvesm remove lost")


def test_backups_of_version_0_4_get_durable_records_or_are_adopted(node):
    sample = (ROOT / "tests/vectors/released/366af23/repository.tar.gz").read_bytes()
    node.write_file("/root/sample", base64.b64encode(sample).decode())
    sh(node, f"mkdir -p /srv/old/locks; base64 -d sample | tar xzmC /srv/old; echo {PASSWORD} > new")
    sh(node, "pvesm add restic old --repository /srv/old --password released-0.4 --password-saved 1")
    sh(node, "RESTIC_PASSWORD=released-0.4 restic -r /srv/old key passwd --new-password-file new")
    assert f"password:   {PASSWORD}" in sh(node, f"pvesm set old --password {PASSWORD}")
    assert "password-saved" not in sh(node, "pvesh get /storage/old")
    assert not sh(node, f"pvesm set old --password-saved 1; pvesm set old --password {PASSWORD}")

    container, _, vm = sorted(before := backups(node, "old"))
    sh(node, f"pvesm maintain old; {restic('/srv/old')} {FORGET}")
    assert backups(node, "old").items() >= {key: before[key] for key in (container, vm)}.items()
    lose_records(node, "/srv/old")
    assert "--adopt unproven" in sh(node, "pvesm maintain old --adopt complete")
    assert {*backups(node, "old")} & {container, vm} == {vm}
    sh(node, "pvesm maintain old --adopt unproven")
    assert "may lack files" in backups(node, "old")[container]["notes"]
    sh(node, f"pvesm verify-backup {container}; pvesm verify-backup {vm}; pvesm remove old")


def test_backups_of_version_0_5_are_listed_and_intact(node):
    sample = (ROOT / "tests/vectors/released/68e9791/repository.tar.gz").read_bytes()
    node.write_file("/root/sample", base64.b64encode(sample).decode())
    sh(node, "mkdir -p /srv/last/locks; base64 -d sample | tar xzmC /srv/last")
    sh(node, "pvesm add restic last --repository /srv/last --password released-0.5 --password-saved 1")
    container, vm = sorted(backups(node, "last"))
    assert ("-lxc-200-" in container, "-qemu-100-" in vm) == (True, True)
    sh(node, f"pvesm verify-backup {container}; pvesm verify-backup {vm}; pvesm remove last")


def test_recovery_sheet_creates_nothing_at_a_mistyped_path(node):
    options = re.search("pvesm add restic repo (.*) -$", sh(node, "pvesm recovery-sheet repo"), re.M)[1]
    command = f"pvesm add restic again {options} {PASSWORD} --password-saved 1"
    assert "there is no repository" in sh(node, command.replace("/srv/repo", "/srv/typo"), fails=True)
    sh(node, f"test ! -e /srv/typo; {command}; pvesm remove again")


def test_moved_torn_and_full_repository_are_reported_and_repaired(node):
    sh(node, "mkdir /srv/small; mount -t tmpfs -o size=8M none /srv/small")
    add_repository(node, "small", root := "/srv/small/repo", "--verify-days 0")
    (vm := Vm(node, storage="small")).write_noise(0, 3)
    vm.sh("pvesh create /cluster/backup --id small --vmid $id --storage small --schedule 2099-01-01")
    volid = vm.back_up()
    sh(node, f"pvecm health --refresh || :; mv {root} {root}2; pvecm health --refresh || :")
    assert "BACKUP_UNAVAILABLE" in str(protection(node, vm.vmid)["backup"])

    sh(node, f"mv {root}2 {root}; touch {root}/snapshots/{'a' * 64}")
    file = re.search(r"snapshots/a+\*", sh(node, "pvesm maintain small", fails=True))[0]
    sh(node, f"mv {root}/{file} /root; pvesm maintain small")

    sh(node, "cat /dev/zero > /srv/small/filler || :")
    for command in (f"pvesm free {volid}", "pvesm maintain small"):
        assert "needs a few MiB" in sh(node, command, fails=True)
    sh(node, f"mount -o remount,size=9M /srv/small; pvesm free {volid}; pvesm maintain small")
    assert int(sh(node, f"du -sk {root}").split()[0]) < 1024
    sh(node, "pvesh delete /cluster/backup/small; pvesm remove small")
