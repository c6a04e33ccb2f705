"""Checks the threads of a confined QEMU."""


def assert_confined(node, vmid):
    """Every thread that runs QEMU's code has the VM's user, a seccomp filter and no capability.

    The kernel's workers for io_uring and vhost keep the user that created them, and never leave the kernel.
    """
    script = f"""cd /proc/$(cat /run/qemu-server/{vmid}.pid)
    grep -shE '^(Uid|CapPrm|Seccomp|NoNewPrivs):' $(grep -sLE '^Name:.(iou-wrk|vhost)-' task/*/status)
    awk '/open files/ {{ print "Files:", $4 == $5 }}' limits"""
    assert {" ".join(line.split()) for line in node.run(["sh", "-c", script]).stdout.splitlines()} == {
        "Uid:" + f" {1_900_000_000 + int(vmid)}" * 4,
        "CapPrm: 0000000000000000",
        "NoNewPrivs: 1",
        "Seccomp: 2",
        "Files: 1",
    }
