"""Runs inside a node: writes as a guest would, and reports what is there. Imports nothing of quorate."""

import fcntl
import json
import os
import re
import select
import signal
import socket
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from pathlib import Path

SLOTS, STRIDE, BLOCK = 8, 256 << 10, 64 << 10
"""Write number N fills slot N % SLOTS of a VM's disk, or of a file in a container's volume."""
GARBAGE = -1
LOCK_ATTEMPTS = 20
DISK_KEY = re.compile(r"scsi\d|mp\d|rootfs")
PVE = Path("/etc/pve")
SCRATCH = Path("/run/lifetime.tmp")
THAWED = Path("/run/lifetime.thawed")
"""Has a file for each guest whose `trap` has run."""
_MARK = re.compile(rb"lifetime(\d{7})\n")


def block(serial):
    return b"lifetime%07d\n" % serial * (BLOCK // 16) if serial else bytes(BLOCK)


def decode(data):
    """Return the number of the write in each slot; 0 for an empty one."""
    slots = []
    for index in range(SLOTS):
        part = data[index * STRIDE : (index + 1) * STRIDE].ljust(STRIDE, b"\0")
        serial = int(found[1]) if (found := _MARK.match(part)) else 0
        slots.append(serial if part == block(serial).ljust(STRIDE, b"\0") else GARBAGE)
    return slots


def parse_config(text):
    """Return the values of each section; the current config is the section ''."""
    parts = ["", *re.split(r"^\[(.+)\]$", text, flags=re.M)]
    return {
        name: dict(re.findall(r"^(\w+): *(.*)$", body, re.M))
        for name, body in zip(parts[::2], parts[1::2], strict=True)
    }


def is_vm(vmid):
    return int(vmid) < 200


def output(*argv, check=True, timeout=None):
    return subprocess.run(argv, capture_output=True, text=True, check=check, timeout=timeout).stdout


def text_of(path):
    try:
        return Path(path).read_text()
    except OSError:
        return ""


def qmp(vmid, command, **arguments):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(20)
        connection.connect(f"/run/qemu-server/{vmid}.qmp")
        replies = (reply for reply in map(json.loads, connection.makefile()) if reply.get("id") == "lifetime")
        for name, values in (("qmp_capabilities", {}), (command, arguments)):
            connection.sendall(json.dumps({"execute": name, "arguments": values, "id": "lifetime"}).encode())
            if "return" not in (reply := next(replies, {})):
                raise OSError(f"{name}: {reply}")
    return reply["return"]


def _uid(process):
    return int(text_of(process / "status").partition("Uid:")[2].split()[0])


def init_of(vmid, timeout=None):
    return output("lxc-info", "-n", vmid, "-pH", check=False, timeout=timeout).strip()


def cgroups():
    """Return the cgroup that HA freezes, by guest."""
    machines = Path("/sys/fs/cgroup/qemu.slice").glob("1??.scope")
    containers = Path("/sys/fs/cgroup/lxc").glob("2??")
    return {path.stem: path / "guest" for path in machines} | {path.name: path / "ns" for path in containers}


def oldest_process(cgroup):
    """Return the PID and the cgroup of the first process below a cgroup, which is QEMU or init; or None."""
    found = [
        (int(started[0]), int(pid), directory)
        for directory, _, _ in os.walk(cgroup)
        for pid in text_of(f"{directory}/cgroup.procs").split()
        if (started := text_of(f"/proc/{pid}/stat").rpartition(")")[2].split()[19:20])
    ]
    return min(found)[1:] if found else None


def pids():
    """A VM of an older release runs in its scope itself."""
    found = {vmid: oldest_process(cgroup.parent) for vmid, cgroup in cgroups().items()}
    return {vmid: process[0] for vmid, process in found.items() if process}


def processes():
    """A guest that HA has frozen answers no query, and neither does its LXC monitor."""
    states = {
        vmid: "frozen"
        for vmid, cgroup in cgroups().items()
        if text_of(cgroup / "cgroup.freeze") == "1\n" and "populated 1" in text_of(cgroup / "cgroup.events")
    }
    machines = {path.stem for path in Path("/run/qemu-server").glob("*.qmp")}
    for vmid in sorted({*machines, *(each for each in cgroups() if not is_vm(each))} - states.keys()):
        try:
            if is_vm(vmid):
                states[vmid] = qmp(vmid, "query-status")["status"]
            elif init_of(vmid, timeout=20):
                states[vmid] = "running"
        except (TimeoutError, BlockingIOError, subprocess.TimeoutExpired):
            states[vmid] = "unresponsive"
        except OSError:
            continue
    return states


def trap(vmid):
    """Add a process to a frozen guest that leaves a file if it ever runs. Return whether that succeeded."""
    if not (found := oldest_process(cgroups()[vmid])):
        return False
    THAWED.mkdir(exist_ok=True)
    script = f"read -r line && : > {THAWED / vmid}"
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    child = subprocess.Popen(["sh", "-c", script], stdin=subprocess.PIPE, start_new_session=True, **quiet)
    Path(found[1], "cgroup.procs").write_text(str(child.pid))
    os.write(child.stdin.fileno(), b"\n")
    return True


def tasks():
    """Return the PID of each running task by its UPID."""
    active = re.findall(r"^(UPID:\w+:(\w+):(\w+):\S+) [01]$", text_of("/var/log/pve/tasks/active"), re.M)
    return {
        upid: int(pid, 16)
        for upid, pid, start in active
        if text_of(f"/proc/{int(pid, 16)}/stat").rpartition(")")[2].split()[19:20] == [str(int(start, 16))]
    }


def cleanups():
    """Yield the killed tasks whose watcher is still at work, and the guests being restored or replicated."""
    with suppress(OSError):
        for record in PVE.glob("live-restores/*"):
            if (PVE / f"local/qemu-server/{record.stem}.conf").exists():
                yield f":::::qmrestore:{record.stem}:"
    for link in Path("/proc").glob("[0-9]*/fd/1"):
        with suppress(OSError):
            program = link.parents[1] / "exe"  # a forked command's comm is the command's name
            if (name := link.readlink().name).startswith("UPID:") and "python" in program.readlink().name:
                yield name
    held_files = text_of("/proc/locks").split()
    for path in Path("/run/lock/pve-manager").glob("pve-migrate-*"):
        file = path.stat()
        if f"{os.major(file.st_dev):02x}:{os.minor(file.st_dev):02x}:{file.st_ino}" in held_files:
            yield f":::::transfer:{path.name.rpartition('-')[2]}:"


def path_of(volume):
    storage, name = volume.split(":")
    if storage == "ceph":
        return Path("rbd:ceph", name)
    if storage == "thin":
        return Path("/dev/local", name)
    if storage == "zfs":
        return Path("/tank" if name.startswith("subvol") else "/dev/zvol/tank", name)
    path = Path("/mnt", storage, "images", name)
    return path.with_suffix("") / "disk.raw" if (storage, path.suffix) == ("btrfs", ".raw") else path


def read_image(path, length=-1):
    """Return the first bytes and the size."""
    if path.suffix == ".qcow2" or path.parts[0] == "rbd:ceph":
        output("qemu-img", "convert", "-U", "-f", path.suffix[1:] or "raw", "-O", "raw", path, SCRATCH)
        path = SCRATCH
    with path.open("rb") as file:
        if path.is_block_device():
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return file.read(length), file.seek(0, os.SEEK_END)


def container_file(vmid, key):
    root = Path(f"/proc/{init_of(vmid) or 0}/root")
    directory = root if key == "rootfs" else root / key
    directory.stat()
    return directory / "lifetime"


def read_disk(vmid, key, value):
    if is_vm(vmid):
        data, size = read_image(path_of(value.split(",")[0]), SLOTS * STRIDE)
        return decode(data), size
    file = container_file(vmid, key)
    return decode(file.read_bytes() if file.exists() else b""), None


def config_path(vmid):
    return PVE / "local" / ("qemu-server" if is_vm(vmid) else "lxc") / f"{vmid}.conf"


@contextmanager
def activated(volume):
    path = path_of(volume)
    is_inactive = volume.startswith("thin:") and not path.exists()
    if is_inactive:
        output("lvchange", "-ay", "-K", path)
    yield
    if is_inactive:
        output("lvchange", "-an", path)


@contextmanager
def held(vmid):
    """Keep tasks from starting on the guest, and yield its config; an empty one if a task has it."""
    lock = (
        f"/run/lock/qemu-server/lock-{vmid}.conf" if is_vm(vmid) else f"/run/lock/lxc/pve-config-{vmid}.lock"
    )
    with Path(lock).open("a") as file:
        config = {}
        with suppress(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            config = parse_config(text_of(config_path(vmid)))[""]
        yield {} if "lock" in config else config


def look():
    patterns = ("nodes/*/qemu-server/*.conf", "nodes/*/lxc/*.conf", "nodes/*/replicas/*", "ha/*", "repl*.cfg")
    patterns += ("backup-status/*.origin",)
    patterns += (".members", "sites/guests/*.json")
    files = {}
    with suppress(OSError):
        if PVE.is_mount() and (PVE / "nodes").stat().st_mode & 0o200:
            files = {
                str(path.relative_to(PVE)): text_of(path) for each in patterns for path in PVE.glob(each)
            }
            files["quorate"] = "1"
    return {
        "now": time.time(),
        "files": files,
        "processes": processes(),
        "pids": pids(),
        "thawed": [path.name for path in THAWED.glob("*")],
        "tasks": [*tasks(), *cleanups()],
    }


def read(*vmids):
    """Return the slots and size of each disk of the guests that no task is working on."""
    found = {}
    for vmid in vmids:
        with held(vmid) as config:
            if config and vmid in processes():
                keys = filter(DISK_KEY.fullmatch, config)
                found[vmid] = {key: read_disk(vmid, key, config[key]) for key in keys}
    return found


def read_standby(vmid):
    """Return the slots of each disk; nothing while a run is being committed, or if none has been."""
    lock = Path(f"/run/qemu-server/replicas/{vmid}/lock")
    lock.parent.mkdir(parents=True, exist_ok=True)

    def is_committed():
        copies = json.loads(text_of(f"/var/lib/pve-manager/replicas/{vmid}/site.json") or "{}").get("copies")
        return copies and copies[0] and not copies[1]

    with lock.open("a") as file:
        for _ in range(LOCK_ATTEMPTS):
            with suppress(BlockingIOError):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                if is_committed():
                    config = parse_config(text_of(config_path(vmid)))[""]
                    keys = filter(DISK_KEY.fullmatch, config if config.get("lock") == "standby" else ())
                    return {key: _read_stopped(vmid, config[key].split(",")[0]) for key in keys}
                fcntl.flock(file, fcntl.LOCK_UN)
            time.sleep(0.05)
    return {}


def _read_stopped(vmid, volume):
    path = path_of(volume)
    with activated(volume):
        if is_vm(vmid):
            return decode(read_image(path, SLOTS * STRIDE)[0])
        if path.is_dir():
            return decode(file.read_bytes() if (file := path / "lifetime").exists() else b"")
        output("cp", "--sparse=always", path, SCRATCH)
    if "needs_recovery" in output("dumpe2fs", "-h", SCRATCH):
        output("tune2fs", "-f", "-E", "clear_mmp", SCRATCH, check=False)  # shortens e2fsck's wait
        output("e2fsck", "-y", "-E", "journal_only", SCRATCH, check=False)
    return decode(
        subprocess.check_output(["debugfs", "-R", "cat /lifetime", SCRATCH], stderr=subprocess.PIPE)
    )


def obey(vmid):
    """Until stdin is closed, end a VM's QEMU whenever a move to the other site is about to shut it down."""
    print(flush=True)
    while not select.select([sys.stdin], [], [], 0.02)[0]:
        link = json.loads(text_of(PVE / f"sites/guests/{vmid}.json") or "{}")
        if link.get("phase") == "halting" and link["ownership"]["request"]:
            services = json.loads(text_of(PVE / "ha/manager_status") or "{}").get("service_status", {})
            if services.get(f"vm:{vmid}", {}).get("state", "ignored") == "ignored":
                output("pkill", "-F", f"/run/qemu-server/{vmid}.pid", check=False)


def write(vmid, key, number):
    """Write and flush one block; return the time, or False if the guest cannot write now."""
    serial = int(number)
    offset = serial % SLOTS * STRIDE
    with held(vmid) as config:
        if key not in config or processes().get(vmid) != "running":
            return False
        if is_vm(vmid):
            process = Path("/proc", text_of(f"/run/qemu-server/{vmid}.pid").strip())
            if not _uid(process):
                sys.exit(f"VM {vmid} runs as root")
            seen = Path(f"{process}/root{SCRATCH}")
            seen.write_bytes(block(serial))
            seen.chmod(0o644)
            for request in (f"write -s {SCRATCH} {offset} {BLOCK}", "flush"):
                qmp(vmid, "human-monitor-command", **{"command-line": f'qemu-io -d {key} "{request}"'})
        else:
            path = container_file(vmid, key)
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT, 0o644)
            os.fchown(descriptor, 100000, 100000)
            os.pwrite(descriptor, block(serial), offset)
            os.fsync(descriptor)
            os.fsync(os.open(path.parent, os.O_RDONLY))
        return time.time()


def interrupt(how, delay, vmid, script):
    """Run a script, and stop or kill it if it takes longer than the delay."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with subprocess.Popen(["bash", "-ec", script], start_new_session=True) as command:
        try:
            command.wait(float(delay))
        except subprocess.TimeoutExpired:
            workers = [pid for upid, pid in tasks().items() if f":{vmid}:" in upid and how == "kill"]
            for pid in (*workers, -command.pid):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL if how == "kill" else signal.SIGINT)
    sys.exit(command.returncode != 0)


def volumes(*storages):
    """List what the storages hold, as their own tools see it."""
    found = []
    for storage in storages:
        if storage == "thin":
            names = re.findall(r"(?<!\S)vm-\S+", output("lvs", "-o", "lv_name", "local"))
        elif storage == "zfs":
            names = re.findall(r"tank/((?:vm|subvol)-\S+)", output("zfs", "list", "-Ho", "name"))
        elif storage == "ceph":
            names = output("rbd", "ls", "ceph").split()
        else:
            paths = [
                path for path in Path("/mnt", storage, "images").glob("[0-9]*/*") if "@" not in path.name
            ]
            names = [f"{path.parent.name}/{path.name}{'' if path.suffix else '.raw'}" for path in paths]
        found += [f"{storage}:{name}" for name in names]
    return found


def writes_in(*names):
    """Return the numbers of all writes in these volumes."""
    serials = set()
    for volume in names:
        path = path_of(volume)
        with activated(volume), suppress(FileNotFoundError):
            serials |= set(_MARK.findall(read_image(path / "lifetime" if path.is_dir() else path)[0]))
    return sorted(map(int, serials))


if __name__ == "__main__":
    functions = (look, read, read_standby, obey, write, trap, interrupt, volumes, writes_in)
    calls = {call.__name__: call for call in functions}
    print(json.dumps(calls[sys.argv[1]](*sys.argv[2:])))
