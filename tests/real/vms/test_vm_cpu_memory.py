"""A real, paused QEMU has the CPU, memory and devices that its config names."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from quorate.base.process.waiting import wait_for_end
from quorate.guests.core.errors import GuestError
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.vm import task
from quorate.guests.qemu.hardware.cpu_models import COMMON_FLAGS, MODELS, NO_VENDOR
from quorate.guests.qemu.host import capabilities
from quorate.guests.qemu.qmp.monitor import Monitor, ask, human_command
from quorate.guests.qemu.run import control
from quorate.guests.qemu.run.launch import launch
from quorate.guests.qemu.run.paths import PROGRAM
from quorate.guests.qemu.run.release import release_node, vms_with_records
from quorate.health.checks.vms import review_requirements
from quorate.schema import ApiError
from tests.real.vms.support_vm import VMID, api as api, vm as vm
from tests.support.guests.qemu_arguments import values
from tests.support.guests.qemu_host import host as host, pytestmark as pytestmark
from tests.support.guests.vm_api import create
from tests.support.private_mounts import mount

BASE = {"memory": "64", "kvm": "0", "freeze": "1"}
POOL = Path("/sys/kernel/mm/hugepages/hugepages-2048kB")
CAPABILITIES = "/nodes/n1/capabilities/qemu"


def start(host, vmid=VMID, **conf):
    return launch(host, vmid, {**BASE, **conf})


def query(host, command, **arguments):
    return ask(host.settings, VMID, command, arguments)


def cpu_property(host, name):
    return query(host, "qom-get", path=query(host, "query-cpus-fast")[0]["qom-path"], property=name)


def tree(host):
    return human_command(host.settings, VMID, "info qtree")


def define_model(vm, text):
    path = vm.host.settings.mountpoint / "virtual-guest/cpu-models.conf"
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    return path


def test_custom_model_reaches_the_guest_and_doctor_misses_it(vm):
    with pytest.raises(ApiError, match="custom CPU model 'db' is not in"):
        vm.call("PUT", "config", cpu="custom-db")
    path = define_model(vm, "cpu-model: db\n\treported-model Westmere\n\tflags -aes;-popcnt\n\thidden 1\n")
    vm.call("PUT", "config", cpu="custom-db,flags=+aes,phys-bits=39")
    vm.enter("prelaunch")
    seen = [cpu_property(vm.host, name) for name in ("aes", "popcnt", "kvm", "phys-bits", "vendor")]
    assert seen == [True, False, False, 39, "GenuineIntel"]
    vm.host.settings.at(PROGRAM).parent.mkdir(parents=True, exist_ok=True)
    vm.host.settings.at(PROGRAM).symlink_to(PROGRAM)
    assert review_requirements(vm.host) == []
    path.unlink()
    (trouble,) = review_requirements(vm.host)
    assert trouble.evidence.startswith("VM 100: 'cpu': custom CPU model 'db' is not in")


def test_custom_models_and_hardware_rng_need_their_privileges(api):

    create(api)
    path = api.settings.mountpoint / "virtual-guest/cpu-models.conf"
    path.parent.mkdir()
    path.write_text("cpu-model: db\n\treported-model EPYC\n")
    users = api.settings.mountpoint / "user.cfg"
    users.write_text(f"{users.read_text()}acl:1:/vms/100:bob@pve:PVEVMAdmin:\n")

    def customs():
        return [row for row in api("GET", f"{CAPABILITIES}/cpu", user="bob@pve") if row["custom"]]

    changes = {"cpu": "custom-db", "rng0": "/dev/hwrng"}
    assert customs() == []
    for key, privilege in (("cpu", "Sys.Audit"), ("rng0", "Mapping.Use")):
        with pytest.raises(ApiError, match=privilege):
            api("PUT", "/nodes/n1/qemu/100/config", user="bob@pve", **{key: changes[key]})
    grants = "acl:1:/nodes:bob@pve:PVEAuditor:\nacl:1:/mapping/hwrng:bob@pve:PVEMappingUser:\n"
    users.write_text(users.read_text() + grants)
    api("PUT", "/nodes/n1/qemu/100/config", user="bob@pve", **changes)
    assert customs() == [{"name": "custom-db", "custom": True, "vendor": "AuthenticAMD"}]


def test_unknown_model_and_flag_are_refused_when_set(vm):
    vm.host.settings.at("/usr").symlink_to("/usr")
    for cpu, cause in (("nonsense", "unknown CPU model"), ("host,flags=+avx3", "has no flag avx3")):
        with pytest.raises(ApiError) as error:
            vm.call("PUT", "config", cpu=cpu)
        assert cause in f"{error.value} {error.value.errors}"
    vm.call("PUT", "config", cpu="host,flags=+sse4_1;-avx512f;+hv-frequencies")


def test_capabilities_match_the_installed_qemu(api, vm):
    listed = {row["name"] for row in api("GET", f"{CAPABILITIES}/cpu")}
    known = {entry["name"] for entry in capabilities.query(vm.host, "query-cpu-definitions")}
    assert known - listed == {"base"}
    assert {name for name, model in MODELS.items() if model.since <= (7, 2)} <= listed
    flags = {row["name"] for row in api("GET", f"{CAPABILITIES}/cpu-flags")}
    assert flags - capabilities.cpu_flags(vm.host) == {"nested-virt"} <= COMMON_FLAGS.keys()
    machines = api("GET", f"{CAPABILITIES}/machines")
    assert {"id": "pc-q35-7.1", "type": "q35", "version": "7.1"} in machines
    ids = [row["id"] for row in machines]
    assert ids.index("pc-i440fx-3.0") < ids.index("pc-i440fx-2.12") < ids.index("pc-i440fx-2.9")
    assert api("GET", f"{CAPABILITIES}/migration")["has-dbus-vmstate"]  # connection states can migrate


@pytest.mark.long
def test_vendor_of_each_named_model_is_the_one_in_qemu(host):
    start(host)
    for name, model in MODELS.items():
        if model.vendor != NO_VENDOR and model.since <= (7, 2):
            expanded = query(host, "query-cpu-model-expansion", type="full", model={"name": name})
            assert expanded["model"]["props"]["vendor"] == model.vendor, name


def test_qemu_accepts_the_flags_of_windows_on_kvm(host):
    """Emulation parses the enlightenments, except hv_vpindex, although only KVM provides them."""

    windows = {"ostype": "win11", "cpu": "kvm64,hv-vendor-id=abc,flags=-hv_ipi;+hv-tlbflush"}
    (argument,) = values(windows, "-cpu")
    launch(host, VMID, {**BASE, **windows}, cpu=argument.replace(",enforce", "").replace(",hv_vpindex", ""))
    names = ("hv-spinlocks", "hv-stimer", "hv-ipi", "hv-tlbflush", "hv-vendor-id", "lahf-lm")
    assert [cpu_property(host, name) for name in names] == [0x1FFF, True, False, True, "abc", True]
    assert "dev: hpet" not in tree(host)
    assert 'lost_tick_policy = "slew"' in tree(host)


def test_hotplug_starts_with_modules_and_vcpu_devices(host):
    conf = {"hotplug": "cpu,memory", "numa": "1", "sockets": "2", "memory": "2048", "cpu": "Haswell-noTSX"}
    start(host, **conf)
    modules = [(entry["data"]["id"], entry["data"]["node"]) for entry in query(host, "query-memory-devices")]
    assert modules == [("dimm0", 0), ("dimm1", 1)]
    assert query(host, "query-memory-size-summary") == {"base-memory": 1 << 30, "plugged-memory": 1 << 30}
    second = query(host, "query-cpus-fast")[1]
    assert (second["qom-path"], second["props"]["node-id"]) == ("/machine/peripheral/cpu2", 1)


def test_numa_nodes_and_affinity(host):
    nodes = {"numa0": "cpus=1,memory=48,hostnodes=0,policy=bind", "numa1": "cpus=0,memory=16"}
    cpu = max(os.sched_getaffinity(0))
    pid = start(host, numa="1", sockets="2", affinity=f"{cpu},4000", **nodes, **{"allow-ksm": "0"})
    backends = {entry["id"]: entry for entry in query(host, "query-memdev")}
    assert [backends["ram-node0"][key] for key in ("size", "host-nodes", "policy", "merge")] == [
        48 << 20,
        [0],
        "bind",
        False,
    ]
    assert [entry["props"]["node-id"] for entry in query(host, "query-cpus-fast")] == [1, 0]
    threads = [int(path.name) for path in Path(f"/proc/{pid}/task").iterdir()]
    assert all(os.sched_getaffinity(thread) == {cpu} for thread in threads)
    control.end_process(host, VMID)
    with pytest.raises(GuestError, match="has no CPU 4000"):
        start(host, affinity="4000")


@pytest.mark.long
def test_guest_reads_its_smbios_fields(host):
    start(host, smbios1="serial=ZHM9bm9jbG91ZDtoPXdlYg==,manufacturer=TfxsbGVyLCBJbmMu,base64=1")
    tables = read_firmware_file(host, b"etc/smbios/smbios-tables")
    assert b"\0ds=nocloud;h=web\0" in tables
    assert b"M\xfcller, Inc.\0" in tables


def read_firmware_file(host, name):
    """Read a file of fw_cfg through its I/O ports, as the firmware does."""
    with Monitor(host.settings, VMID) as monitor:

        def port(command):
            return monitor.execute("human-monitor-command", {"command-line": command})

        def read(count):
            return bytes(int(port("i /b 0x511").split()[-1], 16) for _ in range(count))

        port("o /h 0x510 0x19")
        for _ in range(int.from_bytes(read(4))):
            entry = read(64)
            if entry[8:].rstrip(b"\0") == name:
                port(f"o /h 0x510 {int.from_bytes(entry[4:6])}")
                return read(int.from_bytes(entry[:4]))
    raise AssertionError(f"no file {name}")


@pytest.mark.parametrize("machine", ["pc", "q35"])
@pytest.mark.parametrize(
    ("conf", "expected"),
    [
        (
            {
                "vga": "qxl3",
                "ostype": "win10",
                "spice_enhancements": "foldersharing=1",
                "audio0": "device=ich9-intel-hda,driver=spice",
                "watchdog": "action=poweroff",
                "rng0": "/dev/urandom",
                "agent": "1",
            },
            ['qxl, id "vga2"', "org.spice-space.webdav.0", "hda-duplex", "i6300esb", "virtio-rng-pci"],
        ),
        (
            {
                "vga": "std,clipboard=vnc,memory=32",
                "audio0": "device=AC97",
                "watchdog": "ib700",
                "agent": "1,type=isa",
                "serial0": "socket",
                "keyboard": "de",
                "startdate": "2020-1-11",
            },
            ["com.redhat.spice.0", "vgamem_mb = 32", "AC97", "ib700", "isa-serial"],
        ),
        pytest.param({"vga": "qxl2"}, ["ram_size = 134217728"], marks=pytest.mark.long),
        pytest.param({"vga": "virtio,memory=32"}, ["max_hostmem = 33554432"], marks=pytest.mark.long),
    ],
)
def test_devices_are_there(host, machine, conf, expected):
    start(host, machine=machine, **conf)
    devices = tree(host)
    assert ("org.qemu.guest_agent.0" in devices) == (conf.get("agent") == "1")
    assert [text for text in expected if text not in devices] == []


def test_vnc_shows_qxl_without_a_spice_server(host):
    start(host, vga="qxl")
    query(host, "screendump", filename="/run/screen.ppm")
    assert Path("/run/screen.ppm").read_bytes().startswith(b"P6")
    assert query(host, "query-vnc")["enabled"]
    assert not query(host, "query-spice")["enabled"]


def test_clipboard_refuses_live_migration_before_it_begins(host):
    start(host, vga="std,clipboard=vnc")
    with pytest.raises(MigrationError, match="remove 'clipboard=vnc'"):
        task.running_state(host, VMID)


def test_shared_memory_is_removed_after_its_last_vm(host):
    mount("none", Path("/dev/shm"), "tmpfs")
    file = Path("/dev/shm/pve-shm-pair")
    try:
        for vmid in (101, VMID):
            start(host, vmid, ivshmem="size=4,name=pair")
        assert "ivshmem-plain" in tree(host)
    finally:
        control.end_process(host, 101)
    assert (file.stat().st_size, file.stat().st_mode & 0o007) == (4 << 20, 0)
    control.end_process(host, VMID)
    assert not file.exists()
    file.touch()
    start(host, ivshmem="size=4,name=pair")
    control.end_process(host, VMID)
    assert file.exists()


def pages(kind="nr"):
    return int((POOL / f"{kind}_hugepages").read_text())


def test_huge_pages_are_reserved_and_returned(host):
    """One test, since the pool is the whole machine's."""
    conf, before = {"memory": "16", "numa": "1", "hugepages": "2"}, pages()
    needed = max(0, 8 - pages("free"))
    try:
        pid = start(host, **conf)
        assert pages() == before + needed
        assert "HugetlbPages:\t   16384 kB" in Path(f"/proc/{pid}/status").read_text()
        os.kill(pid, 9)
        assert wait_for_end(pid, 60)
        assert vms_with_records(host.settings) == ([VMID] if needed else [])
        release_node(host, VMID)
        assert (pages(), vms_with_records(host.settings)) == (before, [])

        with pytest.raises(GuestError, match="QEMU exited"):
            start(host, **conf, args="-device none")
        assert pages() == before

        start(host, **conf, keephugepages="1")
        control.end_process(host, VMID)
        assert pages() == before + needed

        bound = {"memory": "32", "numa0": "cpus=0,memory=32,hostnodes=0,policy=bind"}
        start(host, **conf | bound)
        assert pages() == max(before + needed, 16)
        control.end_process(host, VMID)
        assert pages() == before + needed
    finally:
        control.end_process(host, VMID)
        (POOL / "nr_hugepages").write_text(str(before))
