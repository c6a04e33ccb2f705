"""A VM that ignores its power button is only killed on request."""

from lab import wait_for
from lab.cluster import wait_writable


def test_slow_vm_is_killed_only_on_request(new_lab, allow_warnings):
    allow_warnings(r"end task UPID:\S*:qm(shutdown|reboot):100:")
    allow_warnings(r"service 'vm:100': .*HA keeps waiting for its shutdown")
    (node,) = new_lab(nodes=1).nodes

    def sh(script, *, fails=False):
        result = node.run(["sh", "-ec", script], timeout=180, check=False)
        assert bool(result.returncode) == fails, result.stdout + result.stderr
        return result.stdout + result.stderr

    def start():
        sh("ha-manager set 100 --state started --wait")
        return sh(pid)

    def wait_stopped():
        status = "ha-manager status"
        wait_for(lambda: "(n1, stopped)" in sh(status), timeout=90, period=1, what="the stop")
        assert "stopped" in sh("qm status 100")

    pid = "pgrep --pidfile /run/qemu-server/100.pid"
    wait_writable(node)
    sh("qm create 100 --memory 32 --kvm 0 --vga none --startup down=2; qm start 100")
    before = sh(pid)
    assert "started again" in sh("qm reboot 100", fails=True)
    sh(f"kill {before}")  # its shutdown ends late
    wait_for(lambda: sh(f"{pid} || true") not in ("", before), timeout=90, period=1, what="the restart")

    sh("ha-manager add 100")
    before = start()
    assert "got timeout" in sh("qm shutdown 100", fails=True)
    assert "state started" in sh("ha-manager config")
    assert "qm stop 100" in sh("ha-manager set 100 --state stopped --wait", fails=True)
    assert start() == before

    sh("ha-manager set 100 --state stopped --wait", fails=True)
    sh("qm stop 100")
    wait_stopped()

    start()
    assert "WARN" in sh("qm shutdown 100 --forceStop 1")
    wait_stopped()

    start()
    sh("qm reboot 100 --timeout 600 > /dev/null 2>&1 &")
    wait_for(lambda: "qmreboot" in sh("cat /var/log/pve/tasks/active"), timeout=60, what="the reboot")
    sh("qm stop 100")
    wait_stopped()
    assert "qmreboot" not in sh("pvenode task list --source active")
