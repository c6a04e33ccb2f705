"""The drivers ``rbd`` (through librbd) and ``cephfs`` (through FUSE) on a real, external Ceph."""

import json
from contextlib import contextmanager

import pytest

from lab.cluster import wait_mounted
from lab.storage.ceph import ADMIN_KEYRING, CONFIG, ExternalCeph
from lab.waiting import wait_for
from tests.lab.ceph.support_rbd import (
    MIB,
    add_storage,
    listed,
    opened,
    path_of,
    qemu_io,
    rbd,
    rbd_json,
    use_storages,
)
from tests.lab.guide import PAGES, perform_and_count, read_guide
from tests.lab.ha.support_quiet import Pausable
from tests.lab.storage.support_contract import CASES, Contract

OPEN_BLOCK_NODE = """
from quorate.storage.location import block_node
location = storages.location(storages.allocate("{storage}", 130, 1 << 20))
subprocess.run(["qemu-img", "info", "json:" + json.dumps(block_node(location))], check=True)
"""
OTHER_HOST = """
ip netns add other
ip link add cable type veth peer name eth0 netns other
ip address add 10.8.0.1/24 dev cable
ip link set cable up
ip -n other address add 10.8.0.2/24 dev eth0
ip -n other link set eth0 up
ip -n other route add default via 10.8.0.1
"""


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.lab(nodes=1, ceph=True, daemons=False) as lab:
        yield lab


@pytest.fixture(scope="module")
def node(lab):
    node = lab.nodes[0]
    node.systemctl("unmask", "pve-cluster")
    node.systemctl("start", "pve-cluster")
    wait_mounted(node)
    return node


@pytest.fixture(scope="module")
def ceph(node):
    ceph = ExternalCeph(node).create()
    add_storage(node, ceph, "rbd", "ext")
    return ceph


@pytest.fixture(scope="module")
def contract(node, ceph):
    with Contract(node, "ext") as contract:
        yield contract


@pytest.mark.parametrize("case", CASES)
def test_contract(contract, case):
    contract.run(case)


@pytest.fixture
def clean(node, ceph):
    """Delete the images that a test leaves in the storage ``ext``."""
    yield
    use_storages(
        node,
        """
        for entry in sorted(storages.volumes("ext"), key=lambda entry: -entry["vmid"]):
            storages.free(entry["volid"])
        """,
    )


@contextmanager
def storage(node, ceph, kind, name, *options, **keywords):
    add_storage(node, ceph, kind, name, *options, **keywords)
    try:
        yield
    finally:
        node.run(["pvesm", "remove", name])


def key_files(node, name):
    return sorted(
        file for file in node.run(["ls", "/etc/pve/priv/ceph"]).stdout.split() if f"{name}." in file
    )


@pytest.mark.long
def test_cloud_init_drive_is_read_back(node, clean):
    node.run(["mkdir", "-p", "/etc/pve/nodes/n1/qemu-server"])  # this lab runs no set-up
    script = (
        "qm create 300 --ide2 ext:cloudinit --ciuser bob; qm cloudinit update 300; qm set 300 --ciuser eve"
    )
    node.run(["sh", "-ec", script], timeout=300)
    assert node.run(["qm", "cloudinit", "pending", "300"]).stdout == "cur ciuser: bob\nnew ciuser: eve\n"
    node.run(["qm", "destroy", "300"], timeout=300)


def test_images_created_with_rbd_alone_are_taken_over(node, ceph, clean):
    for image in ("base-100-disk-0", "vm-100-cloudinit", "foreign"):
        rbd(ceph, "create", "--size", "8M", image)
    qemu_io(node, path_of(node, "ext:base-100-disk-0"), "write -P 7 5M 4k")
    rbd(ceph, "snap", "create", "base-100-disk-0@__base__")
    rbd(ceph, "snap", "protect", "base-100-disk-0@__base__")
    rbd(ceph, "clone", "base-100-disk-0@__base__", "vm-101-disk-0")
    rbd(ceph, "snap", "create", "vm-101-disk-0@before")
    clone = "ext:base-100-disk-0/vm-101-disk-0"
    assert listed(node, "ext") == dict.fromkeys(
        ["ext:base-100-disk-0", "ext:vm-100-cloudinit", clone], 8 * MIB
    )
    path, keys = path_of(node, clone), "/etc/pve/priv/ceph/ext"
    assert path == (
        f"rbd:rbd/vm-101-disk-0:conf={keys}.conf:mon_host={ceph.monhost}:auth_supported=cephx"
        f":id=admin:keyring={keys}.keyring"
    )
    qemu_io(node, path, "write -P 8 0 4k")
    # The export of a clone includes its parent's data, in objects that it has written and in others
    node.run(
        ["sh", "-ec", f"pvesm export {clone} raw+sparse - | pvesm import ext:vm-102-disk-0 raw+sparse -"]
    )
    qemu_io(node, path_of(node, "ext:vm-102-disk-0"), "read -P 8 0 4k", "read -P 7 5M 4k")
    use_storages(node, f"storages.snapshot('{clone}', 'roll back to', 'before')")
    qemu_io(node, path, "read -P 0 0 4k", "read -P 7 5M 4k")
    assert "rbd/vm-101-disk-0" in node.run(["pvesm", "free", "ext:base-100-disk-0"], check=False).stderr
    assert rbd_json(ceph, "snap", "ls", "base-100-disk-0")[0]["protected"] == "true"


def test_open_image_keeps_its_snapshots_when_deletion_is_refused(node, ceph, clean):
    rbd(ceph, "create", "--size", "8M", "vm-110-disk-0")
    with opened(node, path_of(node, "ext:vm-110-disk-0")) as qemu:
        use_storages(node, "storages.snapshot('ext:vm-110-disk-0', 'create', 'live')")
        assert "wrote" in qemu("write -P 2 0 4k")
        for call in ("free('ext:vm-110-disk-0')", "snapshot('ext:vm-110-disk-0', 'roll back to', 'live')"):
            assert (
                f"is open or mapped on {node.address()}"
                in use_storages(node, f"storages.{call}", False).stderr
            )
    use_storages(node, "storages.snapshot('ext:vm-110-disk-0', 'roll back to', 'live')")
    qemu_io(node, path_of(node, "ext:vm-110-disk-0"), "read -P 1 0 4k")


@pytest.mark.long
def test_stream_of_a_huge_sparse_image_has_only_its_data(node, ceph, clean):
    rbd(ceph, "create", "--size", "1T", "vm-120-disk-0")
    qemu_io(node, path_of(node, "ext:vm-120-disk-0"), "write -P 3 900G 4k")

    def reads():
        return json.loads(ceph.run(["ceph", "daemon", "osd.0", "perf", "dump", "osd"]).stdout)["osd"]["op"]

    before = reads()
    copy = "pvesm export ext:vm-120-disk-0 raw+sparse - | pvesm import ext:vm-121-disk-0 raw+sparse -"
    node.run(["sh", "-ec", copy])
    assert reads() - before < 1000  # the image has 262,144 objects
    qemu_io(node, path_of(node, "ext:vm-121-disk-0"), "read -P 3 900G 4k")


@pytest.mark.long
def test_export_by_object_map_equals_a_full_read(node, ceph, clean):
    """Objects that are older than a snapshot, discarded, rolled back or inherited must all come out right."""
    use_storages(
        node,
        """
        import tempfile

        def change(volid, *commands):
            words = [word for command in commands for word in ("-c", command)]
            subprocess.run(["qemu-io", "-d", "unmap", "-f", "raw", *words, storages.path(volid)], check=True)

        def compare(volid):
            with tempfile.TemporaryFile() as stream:
                VolumeStreams(storages).send(volid, "raw+size", stream.fileno())
                stream.seek(8)
                argv = ["rbd", "-c", "/srv/ceph/ceph.conf", "export", volid.split(":")[1].split("/")[-1], "-"]
                assert stream.read() == subprocess.run(argv, check=True, capture_output=True).stdout

        volid = storages.allocate("ext", 190, 17 << 20)
        change(volid, "write -P 1 1M 4k", "write -P 2 5M 4k", "write -P 3 16M 4k")
        storages.snapshot(volid, "create", "first")
        change(volid, "discard 4M 4M", "write -P 4 9M 4k")
        compare(volid)
        storages.snapshot(volid, "roll back to", "first")
        compare(volid)
        clone = storages.clone(storages.make_base(volid), 191)
        change(clone, "discard 0 4M", "write -P 5 6M 4k")
        compare(clone)
        storages.snapshot(clone, "create", "second")
        compare(storages.clone(clone, 192, "second"))
        """,
    )


@pytest.mark.long
def test_rollback_deletes_the_replication_snapshots_whose_changes_it_would_hide(node, ceph, clean):
    """A rollback copies the snapshot's object map, in which the objects that it rewrites can be clean."""
    use_storages(
        node,
        """
        def write(byte):
            argv = ["qemu-io", "-f", "raw", "-c", f"write -P {byte} 5M 4k", storages.path(volid)]
            subprocess.run(argv, check=True)

        driver, volume = storages.resolve_active(volid := storages.allocate("ext", 190, 16 << 20))
        write(1)
        for name in ("__replicate_early__", "user"):
            storages.snapshot(volid, "create", name)
        write(2)
        for name in ("__replicate_late__", "later"):
            storages.snapshot(volid, "create", name)
        assert driver.changed_ranges(volume, "user", "__replicate_late__") == ((4 << 20, 8 << 20),)
        storages.snapshot(volid, "roll back to", "user")
        assert storages.snapshots(volid) == ["__replicate_early__", "user", "later"]
        """,
    )


def test_blockdev_add_finds_the_key(node, ceph, clean):
    assert "virtual size: 1 MiB" in use_storages(node, OPEN_BLOCK_NODE.format(storage="ext")).stdout


@pytest.mark.long
def test_restricted_user_with_namespace_and_data_pool(node, ceph):
    ceph.add_pool("data")
    options = ["--namespace", "tenant", "--data-pool", "data", "--username", "pve"]
    osd = "profile rbd pool=rbd namespace=tenant, profile rbd pool=data namespace=tenant"
    key = ceph.run(
        ["ceph", "auth", "get-or-create-key", "client.pve", "mon", "profile rbd", "osd", osd]
    ).stdout
    node.write_file("/root/key", key.strip())
    refused = add_storage(node, ceph, "rbd", "tenant", *options[:4], check=False)
    assert "rbd namespace create rbd/tenant" in refused.stderr
    rbd(ceph, "namespace", "create", "rbd/tenant")
    with storage(node, ceph, "rbd", "tenant", *options, keyring="/root/key"):
        use_storages(
            node, "storages.clone(storages.make_base(storages.allocate('tenant', 140, 1 << 20)), 141)"
        )
        clone = "tenant:base-140-disk-0/vm-141-disk-0"
        qemu_io(node, path_of(node, clone), "write -P 4 0 4k")
        copy = f"pvesm export {clone} raw+size - | pvesm import tenant:vm-142-disk-0 raw+size -"
        node.run(["sh", "-ec", copy])
        assert list(listed(node, "tenant")) == ["tenant:base-140-disk-0", clone, "tenant:vm-142-disk-0"]
        for image in ("base-140-disk-0", "vm-141-disk-0", "vm-142-disk-0"):
            assert rbd_json(ceph, "info", f"rbd/tenant/{image}")["data_pool"] == "data"
        assert listed(node, "ext") == {}
        use_storages(node, f"storages.free('{clone}'), storages.free('tenant:base-140-disk-0')")
    assert key_files(node, "tenant") == []
    assert rbd_json(ceph, "ls", "rbd/tenant") == ["vm-142-disk-0"]


@pytest.mark.long
def test_own_ceph_with_the_admin_key_or_a_restricted_user(node, ceph, clean):
    node.write_file(
        "/etc/pve/ceph.conf",
        f"[global]\nmon_host = {ceph.monhost}\n[client]\nkeyring = /etc/pve/priv/$cluster.$name.keyring\n",
    )
    node.write_file("/etc/pve/priv/ceph.client.admin.keyring", ceph.keyring())
    caps = ["mon", "profile rbd", "osd", "profile rbd"]
    ceph.run(["ceph", "auth", "get-or-create", "client.own", *caps, "-o", "/root/own"])
    for options in ([], ["--username", "own", "--keyring", "/root/own"]):
        node.run(["pvesm", "add", "rbd", "own", *options])
        use_storages(node, OPEN_BLOCK_NODE.format(storage="own"))
        node.run(["pvesm", "remove", "own"])
    assert node.read_file("/etc/pve/priv/ceph.client.admin.keyring") == ceph.keyring()
    node.run(["rm", "/etc/pve/ceph.conf"])
    assert "pveceph init" in node.run(["pvesm", "add", "rbd", "own"], check=False).stderr


@pytest.mark.long
def test_lock_of_another_host_is_broken_and_its_writes_fail(node, ceph):
    rbd(ceph, "create", "--size", "8M", "vm-180-disk-0")
    as_another_host = """
        Host.has_address = lambda *_: False
        print(storages.is_open_elsewhere("ext:vm-180-disk-0"), len(storages.break_lock("ext:vm-180-disk-0")))
        """
    with opened(node, path_of(node, "ext:vm-180-disk-0")) as qemu:
        assert use_storages(node, as_another_host.replace("Host.", "# ")).stdout == "False 0\n"
        assert use_storages(node, as_another_host).stdout == "True 1\n"
        qemu_io(node, path_of(node, "ext:vm-180-disk-0"), "write -P 2 0 4k", "flush")
        qemu("write -P 3 0 4k")
    qemu_io(node, path_of(node, "ext:vm-180-disk-0"), "read -P 2 0 4k")
    rbd(ceph, "rm", "vm-180-disk-0")


@pytest.fixture
def other_host(node):
    """A network namespace behind the interface ``cable``; yields the prefix for its commands."""
    node.run(["sh", "-ec", OTHER_HOST])
    yield ["ip", "netns", "exec", "other"]
    node.run(["sh", "-c", "ip netns pids other | xargs -r kill -9; ip link del cable; ip netns del other"])


@pytest.mark.parametrize("features", ["layering,exclusive-lock", "layering"])
def test_write_that_a_frozen_client_has_under_way_is_rejected_only_with_the_exclusive_lock(
    node, ceph, clean, other_host, features
):
    volid, has_lock = "ext:vm-181-disk-0", "exclusive-lock" in features
    rbd(ceph, "create", "--size", "8M", "--image-feature", features, "vm-181-disk-0")
    path = path_of(node, volid)
    node.run(["mkdir", "-p", "/etc/pve/nodes/n1/qemu-server"])
    node.write_file("/etc/pve/local/qemu-server/181.conf", f"scsi0: {volid}\n")
    obstacle = Pausable(node, "vm:181").obstacle()
    node.run(["rm", "/etc/pve/local/qemu-server/181.conf"])
    assert obstacle is None if has_lock else "lacks the RBD feature 'exclusive-lock'" in obstacle

    def queued(column):
        """Return the bytes that the other host has not read (0), or has not delivered (1)."""
        lines = node.run([*other_host, "ss", "-Htn", "state", "established"]).stdout.splitlines()
        return sum(int(line.split()[column]) for line in lines)

    with node.start_process([*other_host, "qemu-io", "-f", "raw", "-t", "none", path]) as old:
        print("write -P 1 0 4k", file=old.stdin, flush=True)
        assert "wrote 4096" in old.stdout.readline()
        node.run(["ip", "link", "set", "cable", "down"])
        print("write -P 3 0 4k", file=old.stdin, flush=True)
        wait_for(lambda: queued(1) > 4096, timeout=30, what="the write in the socket")
        node.run(["sh", "-ec", "ip netns pids other | xargs kill -STOP"])
        assert use_storages(node, f"print(len(storages.break_lock('{volid}')))").stdout == f"{has_lock:d}\n"
        qemu_io(node, path, "write -P 2 0 4k", "flush")
        unread = queued(0)
        node.run(["ip", "link", "set", "cable", "up"])
        wait_for(lambda: not queued(1) and queued(0) != unread, timeout=150, what="the OSD's response")
        check = ["qemu-io", "-r", "-f", "raw", "-c", f"read -P {2 if has_lock else 3} 0 4k", path]
        wait_for(
            lambda: has_lock or node.run(check, check=False).returncode == 0, timeout=30, what="the write"
        )
        node.run(check)
        node.run(["sh", "-ec", "ip netns pids other | xargs kill -CONT"])
        response = next(line for line in old.stdout if "write failed" in line or "wrote" in line)
        assert ("write failed" if has_lock else "wrote 4096") in response
        old.stdin.close()
        # Not `old.wait`: nsenter has stopped itself along with its child
        wait_for(lambda: not node.run(["ip", "netns", "pids", "other"]).stdout, timeout=60, what="its exit")
    node.run(check)


def test_wrong_key_or_pool_is_refused_and_existing_keys_survive(node, ceph):
    wrong = node.run(["ceph-authtool", "--gen-print-key"]).stdout
    node.write_file("/root/wrong", wrong)
    by_hand = ceph.keyring().replace("\n", "\r\n")
    node.write_file("/etc/pve/priv/ceph/manual.keyring", by_hand)
    digest = node.run(["sha256sum", "/etc/pve/priv/ceph/manual.keyring"]).stdout
    for options, keyring, message in (
        ([], "/root/wrong", "Ceph rejected user 'client.admin'"),
        (["--pool", "typo"], None, "Ceph has no pool 'typo'"),
    ):
        refused = add_storage(node, ceph, "rbd", "manual", *options, keyring=keyring, check=False)
        assert message in refused.stderr
        assert wrong.strip() not in refused.stderr
        assert key_files(node, "manual") == ["manual.keyring"]
        assert node.run(["sha256sum", "/etc/pve/priv/ceph/manual.keyring"]).stdout == digest
    assert "--keyring" in add_storage(node, ceph, "rbd", "keyless", keyring=None, check=False).stderr
    with storage(node, ceph, "rbd", "manual", keyring=None):
        assert (
            "rejected" in node.run(["pvesm", "set", "manual", "--keyring", "/root/wrong"], check=False).stderr
        )
        assert listed(node, "manual") == {}
        node.run(["pvesm", "set", "manual", "--keyring", ADMIN_KEYRING])


@pytest.mark.long
def test_long_operations_fail_when_ceph_stops_responding(node, ceph, clean):
    rbd(ceph, "create", "--size", "8M", "vm-150-disk-0")
    ceph.freeze("osd")
    try:
        result = use_storages(
            node,
            """
            from quorate.storage.transfer import qemu_img
            stall.STALL_TIMEOUT = 3
            driver = storages.driver("ext")
            volume = driver.parse_name("vm-150-disk-0")
            for operation in (
                lambda: list(driver.read_pieces(volume, None, 8 << 20)),
                lambda: driver.write_pieces(volume, [(0, b"x")]),
            ):
                try:
                    operation()
                except stall.StalledError as err:
                    print(err)
            with qemu_img.explaining("unable to copy"):
                qemu_img.convert(["-f", "raw", "-O", "raw"], "/etc/passwd", driver.location(volume))
            """,
            check=False,
        )
    finally:
        ceph.thaw("osd")
    assert result.stdout.count("made no progress") == 2
    assert "Connection timed out" in result.stderr


@pytest.mark.long
def test_stopped_monitor_is_reported_and_blocks_no_other_storage(node, ceph):
    node.run(["mkdir", "-p", "/var/lib/vz"])  # as pvestatd's unit would
    ceph.stop("mon")
    try:
        assert "storage 'ext' is not online" in node.run(["pvesm", "list", "ext"], check=False).stderr
        status = node.run(["pvesm", "status"]).stdout.splitlines()[1:]
        assert {row.split()[0]: row.split()[2] for row in status} == {"ext": "inactive", "local": "active"}
        use_storages(node, "storages.deactivate_volume('ext:vm-100-disk-0')")
    finally:
        ceph.start("mon")
    ceph.run(["ceph", "fsid"])


@pytest.mark.long
def test_image_of_a_killed_qemu_can_be_deleted_at_once(node, ceph):
    rbd(ceph, "create", "--size", "8M", "vm-160-disk-0")
    command = [
        "qemu-io",
        "-f",
        "raw",
        "-c",
        "write 0 4k",
        "-c",
        "sigraise 9",
        path_of(node, "ext:vm-160-disk-0"),
    ]
    node.run(command, check=False)
    assert rbd_json(ceph, "status", "vm-160-disk-0")["watchers"]
    node.run(["pvesm", "free", "ext:vm-160-disk-0"], timeout=120)
    assert "vm-160-disk-0" not in rbd_json(ceph, "ls")


@pytest.mark.long
def test_interrupted_deletion_is_listed_and_can_be_repeated(node, ceph):
    rbd(ceph, "create", "--size", "40G", "--image-feature", "layering", "vm-170-disk-0")
    remove = node.start_process(["rbd", "-c", CONFIG, "rm", "vm-170-disk-0"])
    assert remove.stdout.read(len("\rRemoving image")).strip() == "Removing image"
    remove.kill()
    assert listed(node, "ext") == {"ext:vm-170-disk-0": 0}
    wait_for(
        lambda: node.run(["pvesm", "free", "ext:vm-170-disk-0"], check=False, timeout=300).returncode == 0,
        timeout=300,
        period=5,
        what="the killed client's watch to expire",
    )
    assert listed(node, "ext") == {}
    assert rbd_json(ceph, "trash", "ls", "--all") == []


@pytest.mark.long
def test_listing_1000_images_takes_two_calls_after_the_identity_check(node, ceph):
    ceph.add_pool("many")
    create = f"""
import rados, rbd
with rados.Rados(conffile="{CONFIG}") as cluster, cluster.open_ioctx("many") as pool:
    for vmid in range(1000, 2000):
        rbd.RBD().create(pool, f"vm-{{vmid}}-disk-0", 1 << 20, features=1)
"""
    node.run(["/usr/bin/python3", "-c", create], timeout=500)
    with storage(node, ceph, "rbd", "many", "--pool", "many"):
        count = """
            import sys
            calls = []
            sys.addaudithook(lambda event, arguments: event == "subprocess.Popen" and calls.append(arguments))
            print(len(storages.volumes("many")), len(calls))
            """
        assert use_storages(node, count).stdout.split() == ["1000", "3"]


@pytest.fixture(scope="module")
def filesystem(ceph):
    ceph.add_filesystem()


@pytest.mark.long
def test_cephfs_fuse_mount_fulfils_the_contract_and_recovers_from_a_crash(filesystem, node, ceph):
    unit = r"mnt-pve-my\x2dfiles.mount"
    with storage(node, ceph, "cephfs", "my-files", "--fuse", "1", "--content", "iso,backup"):
        assert node.read_file("/etc/pve/priv/ceph/my-files.secret") == f"{ceph.secret()}\n"
        assert "fuse.ceph-fuse" in node.run(["findmnt", "/mnt/pve/my-files"]).stdout
        with Contract(node, "my-files") as contract:
            for case in CASES:
                contract.run(case)
        node.run(
            ["sh", "-ec", "echo x > /mnt/pve/my-files/template/iso/a.iso; sync /mnt/pve/my-files/*/iso/*"]
        )
        node.systemctl("kill", "--signal=KILL", unit)
        # Ceph blocks access to what the dead client has written, such as the marker, for its 60 s timeout
        wait_for(
            lambda: not node.run(["pvesm", "list", "my-files"], check=False, timeout=300).returncode,
            timeout=150,
            what="the new mount",
        )
        assert listed(node, "my-files") == {"my-files:iso/a.iso": 2}
        node.run(["pvesm", "set", "my-files", "--subdir", "/dump"])
        assert listed(node, "my-files") == {}
    assert "my-files" not in node.read_file("/proc/mounts")
    assert key_files(node, "my-files") == []


@pytest.mark.long
def test_cephfs_is_mounted_again_after_an_eviction_and_inactive_without_its_server(filesystem, node, ceph):
    def status():
        return node.run(["pvesm", "status", "--storage", "files"], timeout=120).stdout.split()

    with storage(node, ceph, "cephfs", "files", "--fuse", "1", "--content", "iso"):
        node.run(["sh", "-ec", "cd /mnt/pve/files/template/iso; rm -f *; echo x > b.iso; sync b.iso"])
        for client in json.loads(ceph.run(["ceph", "tell", "mds.a", "client", "ls"]).stdout):
            ceph.run(["ceph", "tell", "mds.a", "client", "evict", f"id={client['id']}"])
        wait_for(lambda: "inactive" in status(), timeout=120, period=2, what="the eviction to show")
        assert listed(node, "files") == {"files:iso/b.iso": 2}
        assert "active" in status()

        ceph.freeze("mds")
        try:
            assert "inactive" in status()
            assert "metadata server" in node.run(["pvesm", "list", "files"], check=False, timeout=60).stderr
        finally:
            ceph.thaw("mds")


@pytest.mark.long
def test_guide(filesystem, lab, record_property):
    perform_and_count(lab, read_guide(PAGES / "ceph-storage.md"), record_property)


@pytest.mark.long
def test_cephfs_failed_mount_names_its_cause_and_leaves_nothing(filesystem, node, ceph, allow_warnings):
    allow_warnings("mnt-pve-bad.mount")
    for option, value, message in (
        ("--fs-name", "typo", "available: cephfs"),
        ("--subdir", "/typo", "No such"),
    ):
        refused = add_storage(node, ceph, "cephfs", "bad", "--fuse", "1", option, value, check=False)
        assert message in refused.stderr
    assert key_files(node, "bad") == []
    assert "bad" not in node.run(["ls", "/run/systemd/system"]).stdout
