"""The command line for CPU, memory, clocks, SMBIOS, display and small devices."""

from __future__ import annotations

import base64

import pytest

from quorate.config.lines import decode
from quorate.guests.qemu.hardware.checks import check_hardware_value
from quorate.guests.qemu.hardware.context import CommandLineError
from tests.support.guests.qemu_arguments import MODELS, command, values

PV = "+kvm_pv_eoi,+kvm_pv_unhalt"
KVM64 = f"kvm64,+lahf_lm,+sep,{PV}"
HV6 = "hv_spinlocks=0x1fff,hv_vapic,hv_time,hv_reset,hv_vpindex,hv_runtime"
HV7 = f"{HV6},hv_relaxed,hv_synic,hv_stimer,hv_ipi"
HOTPLUG = {"numa": "1", "hotplug": "disk,memory"}
GIB = 1 << 30


def devices(conf, *drivers, **facts):
    return [text for text in values(conf, "-device", **facts) if text.startswith(drivers)]


@pytest.mark.parametrize(
    ("conf", "expected"),
    [
        ({}, f"{KVM64},enforce"),
        ({"ostype": "wxp"}, f"{KVM64},enforce"),
        ({"ostype": "w2k8"}, f"{KVM64},{HV6},enforce"),
        ({"ostype": "win7", "bios": "ovmf"}, f"{KVM64},enforce"),
        ({"ostype": "win11", "bios": "ovmf", "cpu": "host"}, f"host,{PV},{HV7}"),
        ({"ostype": "win10", "kvm": "0"}, "qemu64"),
        (
            {"ostype": "win10", "cpu": "host,hv-vendor-id=abc,hidden=1"},
            f"host,{PV},{HV7},hv_vendor_id=abc,kvm=off",
        ),
        ({"ostype": "w2k8", "cpu": "host,flags=-hv_time"}, f"host,{PV},{HV6.replace('hv_time', '-hv-time')}"),
        ({"ostype": "solaris", "cpu": "kvm32"}, f"kvm32,+sep,-x2apic,{PV},enforce"),
        ({"cpu": "Opteron_G3,flags=+rdtscp"}, f"Opteron_G3,+rdtscp,{PV},enforce,vendor=AuthenticAMD"),
        ({"cpu": "Icelake-Client-noTSX"}, f"Icelake-Server-noTSX,{PV},enforce,vendor=GenuineIntel"),
        ({"cpu": "EPYC-Rome-v2,level=13"}, f"EPYC-Rome-v2,{PV},enforce,vendor=AuthenticAMD,level=13"),
        ({"cpu": "x86-64-v2,flags=-sse4_2"}, f"qemu64,{PV},+popcnt,+pni,+sse4.1,-sse4_2,+ssse3,enforce"),
        ({"cpu": "host,phys-bits=host"}, f"host,{PV},host-phys-bits=true"),
        ({"cpu": "custom-db"}, f"Haswell,{PV},-hle,+aes,enforce,kvm=off,vendor=GenuineIntel,phys-bits=39"),
        (
            {"cpu": "custom-db,flags=+hle,hidden=0,phys-bits=42"},
            f"Haswell,{PV},+hle,+aes,enforce,vendor=GenuineIntel,phys-bits=42",
        ),
    ],
)
def test_cpu_model_and_flags(conf, expected):
    assert values(conf, "-cpu") == [expected]


def test_nested_virt_follows_the_node():
    conf = {"cpu": "host,flags=+nested-virt"}
    assert values(conf, "-cpu", cpu_flags=lambda: frozenset({"svm"})) == [f"host,{PV},+svm"]
    assert "neither vmx nor svm" in str(command(conf).unused)


def test_incoming_guest_keeps_its_cpu_although_the_custom_model_is_gone():
    assert values({"cpu": "custom-gone", **HOTPLUG, "memory": "1024"}, "-cpu", cpu="Haswell") == ["Haswell"]


def test_cpu_hotplug_adds_all_but_the_first_vcpu_as_devices():
    conf = {"hotplug": "cpu", "sockets": "2", "cores": "2", "vcpus": "3"}
    assert values(conf, "-smp") == ["1,sockets=2,cores=2,maxcpus=4"]
    assert devices(conf, "kvm64") == [
        "kvm64-x86_64-cpu,id=cpu2,socket-id=0,core-id=1,thread-id=0",
        "kvm64-x86_64-cpu,id=cpu3,socket-id=1,core-id=0,thread-id=0",
    ]


@pytest.mark.parametrize(
    "content",
    [
        MODELS.replace("\n", "\r\n").encode("utf-8-sig"),
        MODELS.encode("utf-16"),
        MODELS.replace("\t", "    ").rstrip().encode(),
        f"# für die Datenbank\ncpu-model: first\n\tflags +aes\n{MODELS}".encode("latin-1"),
        MODELS.replace("flags ", "Flags: ").replace("hidden 1", "hidden  # from the driver").encode(),
    ],
)
def test_custom_models_are_read_as_people_save_them(content):
    assert command({"cpu": "custom-db"}, decode(content)) == command({"cpu": "custom-db"})


@pytest.mark.parametrize(
    ("models", "cause"),
    [
        ("", r"'db' is not in /etc/pve/virtual-guest/cpu-models.conf \(it defines none"),
        (MODELS.replace("\tflags", "flags"), "line 3: 'flags -hle;.aes' is not indented"),
        (MODELS.replace("\tflags", "\n\tflags"), "line 4: .* follows an empty line"),
        (f"{MODELS}\tflags +avx\n", "line 6: 'flags' is given twice"),
        (MODELS.replace("Haswell", "Hasswell"), "unknown CPU model 'Hasswell'"),
        (MODELS.replace(";", ","), "invalid flag '-hle,.aes'"),
    ],
)
def test_broken_custom_model_is_refused(models, cause):
    with pytest.raises(CommandLineError, match=cause):
        command({"cpu": "custom-db"}, models)


def test_numa_gives_each_socket_a_share():
    conf = {"numa": "1", "sockets": "3", "cores": "2", "memory": "1024"}
    assert values(conf, "-numa")[2] == "node,nodeid=2,cpus=4-5,memdev=ram-node2"
    assert [int(text.rpartition("=")[2]) >> 20 for text in values(conf, "-object")] == [342, 341, 341]


def test_given_numa_nodes_are_bound_to_the_host():
    first = "cpus=0-1;3,memory=1024,hostnodes=0;2-3,policy=interleave"
    conf = {"numa": "1", "cores": "4", "memory": "1536", "numa0": first, "numa1": "cpus=2,memory=512"}
    assert values(conf, "-numa")[0] == "node,nodeid=0,cpus=0-1,cpus=3,memdev=ram-node0"
    assert values(conf | {"hugepages": "any"}, "-object") == [
        (
            f"memory-backend-file,id=ram-node0,size={GIB},mem-path=/run/hugepages/kvm/1048576kB,share=on,"
            "prealloc=on,host-nodes=0,host-nodes=2-3,policy=interleave"
        ),
        (
            f"memory-backend-file,id=ram-node1,size={GIB // 2},mem-path=/run/hugepages/kvm/2048kB,share=on,"
            "prealloc=on"
        ),
    ]
    with pytest.raises(CommandLineError, match="has no NUMA node 2"):
        command(conf, has_numa_node=lambda number: number < 2)


def test_memory_modules_double_after_32_and_alternate_between_nodes():
    conf = {**HOTPLUG, "sockets": "2", "memory": str(1024 + 32 * 512 + 1024)}
    assert [int(text.rpartition("=")[2]) >> 20 for text in values(conf, "-object")] == [512] * 34 + [1024]
    assert devices(conf, "pc-dimm")[-2:] == [
        "pc-dimm,id=dimm31,memdev=mem-dimm31,node=1",
        "pc-dimm,id=dimm32,memdev=mem-dimm32,node=0",
    ]
    huge = {**HOTPLUG, "sockets": "2", "memory": "3072", "hugepages": "1024"}
    assert values(huge, "-m")[0].startswith("size=2048,")
    assert len(devices(huge, "pc-dimm")) == 1


@pytest.mark.parametrize(
    ("cpu", "bits", "gib"),
    [("kvm64", 46, 512), ("kvm64", 39, 128), ("host", 43, 2048), ("host", 52, 4096), ("custom-db", 46, 128)],
)
def test_hotplug_limit_follows_the_address_bits(cpu, bits, gib):
    conf = {**HOTPLUG, "memory": "1024", "cpu": cpu}
    assert values(conf, "-m", address_bits=lambda: bits) == [f"size=1024,slots=255,maxmem={gib * 1024}M"]


@pytest.mark.parametrize(
    ("conf", "cause"),
    [
        ({"cpu": "SapphireRapids"}, "needs QEMU 8.0"),
        ({"hugepages": "2"}, "NUMA needs to be enabled for hugepages"),
        ({"hotplug": "memory"}, "NUMA needs to be enabled for memory hotplug"),
        ({**HOTPLUG, "memory": "512"}, "must be from 1024 to 524288 MiB"),
        ({**HOTPLUG, "memory": "2000"}, "use 1536 or 2048"),
        ({**HOTPLUG, "numa0": "cpus=0,memory=512"}, "does not work with 'numa0'"),
        ({"numa": "1", "hugepages": "1024", "memory": "1536"}, "in pages of 1024 MiB"),
        ({"numa": "1", "numa0": "cpus=0,memory=256"}, "adds up to 256 MiB, but 'memory' is 512"),
        ({"numa": "1", "numa0": "cpus=0-1,memory=512"}, "vCPU 1 does not exist"),
        ({"numa": "1", "numa1": "cpus=0,memory=512"}, "numa0 is missing"),
    ],
)
def test_options_that_do_not_fit_together_are_refused(conf, cause):
    with pytest.raises(CommandLineError, match=cause):
        command(conf)


@pytest.mark.parametrize(
    ("conf", "rtc"),
    [
        ({"ostype": "l26"}, []),
        ({"ostype": "wxp"}, ["driftfix=slew,base=localtime"]),
        ({"ostype": "win10", "acpi": "0", "localtime": "0"}, []),
        ({"ostype": "win10", "startdate": "2020-01-11T08:00:00"}, ["driftfix=slew,base=2020-01-11T08:00:00"]),
        ({"tdf": "1", "localtime": "1", "startdate": "now"}, ["driftfix=slew,base=localtime"]),
    ],
)
def test_real_time_clock(conf, rtc):
    assert values(conf, "-rtc") == rtc


def test_hpet_is_off_for_windows_and_new_linux_machines():
    assert {"-no-hpet", "kvm-pit.lost_tick_policy=discard"} <= {*command({"ostype": "w2k8"}).argv}
    assert "-no-hpet" not in command({"ostype": "wxp"}).argv
    for qemu, is_off in (((10, 0, 2), False), ((10, 1, 0), True)):
        assert ("hpet=off" in values({"ostype": "l26"}, "-machine", qemu=qemu)[0]) == is_off


def test_smbios_fields_are_decoded_and_stay_text():
    serial = base64.b64encode(b"ds=nocloud,file=/etc/shadow").decode()
    assert values({"smbios1": f"serial={serial},base64=1,sku=QQ"}, "-smbios") == [
        "type=1,serial=ds=nocloud,,file=/etc/shadow,sku=A"
    ]


@pytest.mark.parametrize(
    ("conf", "adapter"),
    [
        ({"ostype": "wxp"}, "cirrus-vga,id=vga"),
        ({"ostype": "win10", "vga": "memory=32"}, "VGA,id=vga,vgamem_mb=32,edid=off"),
        ({"ostype": "win10", "bios": "ovmf"}, "VGA,id=vga"),
        ({"vga": "virtio,memory=16"}, "virtio-vga,id=vga,max_hostmem=16777216"),
        ({"vga": "virtio-gl"}, "virtio-vga-gl,id=vga"),
        (
            {"vga": "qxl,memory=32"},
            "qxl-vga,id=vga,vgamem_mb=32,ram_size_mb=128,vram_size_mb=64,max_outputs=4",
        ),
        ({"vga": "qxl", "machine": "pc-i440fx-4.0"}, "qxl-vga,id=vga"),
    ],
)
def test_display_adapter(conf, adapter):
    assert f"{adapter},bus=pci.0,addr=0x2" in values(conf, "-device")


@pytest.mark.parametrize(("vga", "count"), [("std", 1), ("none", 1), ("qxl", 0), ("serial0", 0)])
def test_tablet_default_follows_the_display(vga, count):
    assert len(devices({"vga": vga}, "usb-tablet")) == count
    assert len(devices({"vga": vga, "tablet": "1"}, "usb-tablet")) == 1


def test_node_ports_and_rng_limits():
    conf = {"parallel0": "/dev/parport0", "parallel1": "/dev/usb/lp0", "rng0": "/dev/hwrng,max_bytes=0"}
    assert {"parallel,id=parallel0,path=/dev/parport0", "serial,id=parallel1,path=/dev/usb/lp0"} <= {
        *values(conf, "-chardev")
    }
    assert devices(conf, "virtio-rng") == ["virtio-rng-pci,rng=rng0,bus=pci.1,addr=0x1d"]


@pytest.mark.parametrize(
    ("conf", "note"),
    [
        ({"vga": "qxl"}, "SPICE console of vga"),
        ({"vga": "none,clipboard=vnc"}, "clipboard of vga"),
        ({"audio0": "device=AC97"}, "driver of audio0"),
        ({"vga": "virtio", "spice_enhancements": "videostreaming=all"}, "videostreaming of spice_enh"),
        ({"numa0": "cpus=0,memory=512"}, "numa0 (needs 'numa: 1')"),
        ({"cpu": "host,hv-vendor-id=abc"}, "hv-vendor-id of cpu"),
        ({"cpu": "host,guest-phys-bits=40"}, "guest-phys-bits of cpu (needs QEMU 9.1)"),
    ],
)
def test_setting_without_effect_is_named(conf, note):
    (only,) = command(conf).unused
    assert only.startswith(note)


@pytest.mark.parametrize(
    ("key", "text", "cause"),
    [
        ("cpu", "nonsense", "unknown CPU model"),
        ("cpu", "host-v2", "unknown CPU model"),
        ("cpu", "host,flags=aes", "invalid flag"),
        ("cpu", "host,phys-bits=99", "from 8 to 64"),
        ("cpu", "host,reported-model=kvm64", "belongs in the definition"),
        ("vga", "cirrus,memory=32", "4, 8 or 16"),
        ("numa0", "cpus=3-1,memory=512", "ascending range"),
        ("numa0", "cpus=0,memory=512,hostnodes=0", "needs a 'policy'"),
        ("smbios1", "uuid=12", "not a UUID"),
        ("smbios1", "serial=ds=nocloud,base64=1", "not in base64"),
        ("smbios1", "serial=AAAA,base64=1", "NUL"),
        ("startdate", "2020-13-01", "not a date"),
        ("affinity", "0-99999999999", "ascending range"),
        ("ivshmem", "size=3", "power of two"),
        ("rng0", "/dev/urandom,period=0", "period must be"),
    ],
)
def test_value_that_cannot_start_is_refused(key, text, cause):
    with pytest.raises(ValueError, match=cause):
        check_hardware_value(key, text)
