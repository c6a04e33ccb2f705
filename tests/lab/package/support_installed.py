"""Works with guests on hosts that have only our package, without the lab's own guests and tools."""

TIMEOUT = 600
IDLE_VM = "--kvm 0 --cpu qemu64 --memory 32 --vga none --startup down=1"
"""It has no system that would react to a shutdown."""


def sh(node, script):
    """Run a script that must succeed; return all its output."""
    return node.run(["bash", "-ec", f"exec 2>&1; {script}"], timeout=TIMEOUT).stdout


def write_pattern(node, vmid, byte):
    """Fill the first MiB of a running VM's disk, through its QEMU."""
    _qemu_io(node, vmid, f"write -P {byte} 0 1M", "flush")
    assert has_pattern(node, vmid, byte)


def has_pattern(node, vmid, byte):
    """QEMU prints the result of ``qemu-io`` where nobody reads it, so this reads the volume itself."""
    volume = f"$(qm config {vmid} | sed -n 's/^scsi0: \\([^,]*\\).*/\\1/p')"
    read = f'qemu-io -r -U -f raw -t none -c "read -P {byte} 0 1M" "$(pvesm path {volume})" || true'
    said = sh(node, read)
    assert "read 1048576/1048576" in said, said
    return "verification failed" not in said


def _qemu_io(node, vmid, *requests):
    lines = "".join(f'qemu-io -d scsi0 "{request}"\n' for request in requests)
    node.run(["qm", "monitor", str(vmid)], input=lines, timeout=TIMEOUT)
