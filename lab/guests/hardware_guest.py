"""A Debian image that reports the hardware it finds: standard kernel, udev's interface names, guest agent.

It boots by BIOS and by UEFI, there through Debian's signed shim, GRUB and kernel.
"""

from __future__ import annotations

from lab.guests.debian_guest import BOOT, DISK_MIB, EXCLUDED, PACK, Recipe
from lab.roots.base import words

ESP_MIB = 16

PACKAGES = words(
    "linux-image-amd64 tiny-initramfs busybox-static grub-pc-bin fdisk",
    "shim-signed grub-efi-amd64-signed dosfstools mtools",
    "systemd systemd-sysv udev iproute2 qemu-guest-agent",
)
UNUSED_MODULES = words(
    "sound net/wireless drivers/gpu drivers/media drivers/staging drivers/infiniband drivers/iio",
    "drivers/net/wireless drivers/comedi drivers/bluetooth",
)

HOTPLUG = """
cat > etc/udev/rules.d/80-hotplug.rules <<'END'
SUBSYSTEM=="cpu", ACTION=="add", TEST=="online", ATTR{online}=="0", ATTR{online}="1"
END
sed -i '/^linux /s/$/ memhp_default_state=online_movable/' boot/grub/grub.cfg
"""

ESP = f"""
cat > root/tmp/grub.cfg <<'END'
search --set=root --file /boot/initrd
configfile /boot/grub/grub.cfg
END
chroot root sh -ec '
    rm -f /esp
    mkfs.fat -C /esp {ESP_MIB << 10}
    mmd -i /esp ::EFI ::EFI/BOOT ::EFI/debian
    mcopy -i /esp /usr/lib/shim/shimx64.efi.signed ::EFI/BOOT/BOOTX64.EFI
    mcopy -i /esp /usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed ::EFI/BOOT/grubx64.efi
    mcopy -i /esp /tmp/grub.cfg ::EFI/debian/grub.cfg'
dd if=root/esp of=disk.raw bs=1M seek={DISK_MIB} conv=notrunc
mv disk.raw root/disk.raw
echo 'start={DISK_MIB}MiB, type=ef' | chroot root sfdisk --append --no-tell-kernel /disk.raw
mv root/disk.raw disk.raw
"""

HARDWARE_GUEST = Recipe(
    "hardware-guest",
    PACKAGES,
    (*EXCLUDED, *(f"*/lib/modules/*/kernel/{name}/*" for name in UNUSED_MODULES)),
    BOOT + HOTPLUG,
    PACK + ESP,
)
