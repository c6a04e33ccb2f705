"""VM options for display, sound, ports, small devices, and devices of the node. Pure."""

from __future__ import annotations

from typing import Final

from quorate.guests.qemu.options.fields import count, formatted, keyed, switch, text, word
from quorate.schema import Integer, String
from quorate.schema.parameters import Parameters, indexed

_PCI_ADDRESS: Final = r"([0-9a-fA-F]{4,}:)?[0-9a-fA-F]{2}:[0-9a-fA-F]{2}(\.[0-7])?"
_USB_ID: Final = r"(0x)?[0-9a-fA-F]{4}"
_KEYBOARDS: Final = (
    "da de de-ch en-gb en-us es fi fr fr-be fr-ca fr-ch hu is it ja lt mk nl no pl pt pt-br sl sv tr"
)

_PCI: Final = keyed(
    "A PCI device of the node. Only root may name one by its address.",
    {
        "host": text(
            "Address, e.g. 01:00.0; without the function, all functions. Separate several by semicolons.",
            rf"{_PCI_ADDRESS}(;{_PCI_ADDRESS})*",
        ),
        "mapping": formatted("ID of a PCI mapping, in place of host.", "pve-configid"),
        "driver": word(
            "keep: neither bind the device to vfio-pci nor reset it.", "vfio", "keep", default="vfio"
        ),
        "legacy-igd": switch("Intel graphics in legacy mode; needs i440fx and vga=none.", False),
        "mdev": text("Type of the mediated device to create.", r"[^\s/.:][^\s/]*"),
        "pcie": switch("Attach it by PCI Express; needs q35.", False),
        "rombar": switch("Show the device's ROM to the guest.", True),
        "romfile": text("File in /usr/share/kvm that replaces the device's ROM.", r"[^,;]+"),
        "x-vga": switch("It is the guest's primary graphics card.", False),
        **{
            f"{prefix}{kind}-id": text(f"The {label}{kind} ID that the guest sees.", r"0x[0-9a-fA-F]{4}")
            for prefix, label in (("", ""), ("sub-", "subsystem "))
            for kind in ("vendor", "device")
        },
    },
    "host",
)
_USB: Final = keyed(
    "A USB device of the node. Only root may name one by its ID or port.",
    {
        "host": text(
            "VENDOR:PRODUCT, BUS-PORT, or spice.",
            rf"{_USB_ID}:{_USB_ID}|\d+-\d+(\.\d+)*|[Ss][Pp][Ii][Cc][Ee]",
        ),
        "mapping": formatted("ID of a USB mapping, in place of host.", "pve-configid"),
        "usb3": switch("Use a USB 3 port, where the VM has other ports too.", False),
    },
    "host",
)
_VIRTIOFS: Final = keyed(
    "A directory of the node that the guest can mount with virtiofs.",
    {
        "dirid": String(description="ID of a directory mapping; also the mount tag.", format="pve-configid"),
        "cache": word("What the guest may cache.", "auto", "always", "metadata", "never", default="auto"),
        "direct-io": switch("Honour O_DIRECT of the guest.", False),
        "expose-acl": switch("Support POSIX ACLs; implies expose-xattr.", False),
        "expose-xattr": switch("Support extended attributes.", False),
    },
    "dirid",
)

OPTIONS: Final[Parameters] = {
    "audio0": keyed(
        "Sound card.",
        {
            "device": String(description="Model.", enum=("ich9-intel-hda", "intel-hda", "AC97")),
            "driver": word("Where the sound goes.", "spice", "none", default="spice"),
        },
    ),
    **indexed("hostpci", 16, _PCI),
    "ivshmem": keyed(
        "Memory that is shared with the node and other VMs.",
        {
            "size": Integer(description="Size in MiB.", minimum=1),
            "name": text("Name of the file, after /dev/shm/pve-shm-. Default: the VMID.", r"[a-zA-Z0-9-]+"),
        },
    ),
    "keyboard": word("Keyboard layout for VNC clients that send no key codes.", *_KEYBOARDS.split()),
    **indexed("parallel", 3, text("Parallel port of the node.", r"/dev/parport\d+|/dev/usb/lp\d+")),
    "rng0": keyed(
        "Random number generator (virtio-rng).",
        {
            "source": String(
                description="Source on the node.", enum=("/dev/urandom", "/dev/random", "/dev/hwrng")
            ),
            "max_bytes": count(
                "Bytes that the guest gets in each period; 0: no limit.", minimum=0, default=1024
            ),
            "period": count("Length of a period in milliseconds.", minimum=0, default=1000),
        },
        "source",
    ),
    **indexed("serial", 4, text("Serial port: socket, or a device.", r"socket|/dev/.+")),
    "spice_enhancements": keyed(
        "Further features of a SPICE display.",
        {
            "foldersharing": switch("Add the port for sharing folders.", False),
            "videostreaming": word(
                "Which screen regions are sent as video.", "off", "all", "filter", default="off"
            ),
        },
    ),
    "tablet": switch("Pointer device with absolute positions.", True),
    **indexed("usb", 14, _USB),
    "vga": keyed(
        "Display.",
        {
            "type": word(
                "Graphics card, or the serial port that is the console.",
                *(
                    "cirrus",
                    "none",
                    "qxl",
                    "qxl2",
                    "qxl3",
                    "qxl4",
                    "serial0",
                    "serial1",
                    "serial2",
                    "serial3",
                ),
                *("std", "virtio", "virtio-gl", "vmware"),
                default="std",
            ),
            "memory": count("Video memory in MiB.", minimum=4, maximum=512),
            "clipboard": word("Share the clipboard with VNC clients.", "vnc"),
        },
        "type",
        128,
    ),
    **indexed("virtiofs", 10, _VIRTIOFS),
    "watchdog": keyed(
        "Watchdog device, which the guest must keep resetting once it has enabled it.",
        {
            "model": word("Model.", "i6300esb", "ib700", default="i6300esb"),
            "action": word(
                "What happens when it expires.", "reset", "shutdown", "poweroff", "pause", "debug", "none"
            ),
        },
        "model",
    ),
}
