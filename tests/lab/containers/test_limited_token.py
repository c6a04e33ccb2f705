"""A token with PVEVMAdmin cannot undo root's settings by rollback, clone or restore."""

import json

import pytest

from lab import wait_for
from lab.cluster import wait_api
from lab.storage.btrfs import mount_btrfs
from tests.lab.containers.support_running_containers import Ct, prepare_node

pytestmark = pytest.mark.timeout(600)

SETUP = """
pvesm add btrfs tree --path /srv/tree --content rootdir,images,backup
pvesh set /cluster/notifications/matchers/default-matcher --disable 1
mkdir /srv/private; echo secret > /srv/private/file
printf 'user:eve@pve:1:0::::::\\nacl:1:/vms:eve@pve:PVEVMAdmin:\\n' >> /etc/pve/user.cfg
echo acl:1:/storage/tree:eve@pve:PVEDatastoreUser: >> /etc/pve/user.cfg
pveum user token add eve@pve ci --privsep 0 --output-format json
"""
GRANTS = "dev0: /dev/zero\nfeatures: keyctl=1\nlxc.mount.entry: /srv/private mnt none bind,create=dir\n"
LIMITS = "startup: order=1\nlxc.cap.drop: sys_time\n"
IMAGE = "lxc.init.cwd: /root\nlxc.signal.halt: SIGTERM\n"


class Tenant:
    def __init__(self, node):
        self.node = node
        self._secret = json.loads(self.as_root(SETUP).splitlines()[-1])["value"]

    def as_root(self, script):
        return self.node.run(["sh", "-ec", script], timeout=180).stdout

    def call(self, path, **posted):
        argv = ["curl", "-sS", "--cacert", "/etc/pve/pve-root-ca.pem", "-H", "@-"]
        argv += [word for key, value in posted.items() for word in ("--data-urlencode", f"{key}={value}")]
        header = f"Authorization: PVEAPIToken=eve@pve!ci={self._secret}"
        url = f"https://n1:8006/api2/json/nodes/n1/{path}"
        return json.loads(self.node.run([*argv, url], input=header).stdout)

    def task(self, path, **posted):
        """Run a task that must succeed; return its log."""
        response = self.call(path, **posted)
        assert response["data"], response
        task = f"tasks/{response['data']}"
        status = wait_for(
            lambda: self.call(f"{task}/status")["data"].get("exitstatus"), timeout=120, what=path
        )
        log = "\n".join(line["t"] for line in self.call(f"{task}/log?limit=500")["data"])
        assert status.startswith(("OK", "WARNINGS")), log
        return log

    def back_up(self, vmid):
        self.task("vzdump", vmid=vmid, storage="tree")
        return self.call(f"storage/tree/content?content=backup&vmid={vmid}")["data"][0]["volid"]


@pytest.fixture(scope="module")
def tenant(laboratories):
    with laboratories.lab(nodes=1) as lab:
        node = lab.node("n1")
        wait_api(node)
        prepare_node(node)
        mount_btrfs(node, "/srv/tree")
        yield Tenant(node)


def test_token_cannot_undo_roots_settings_of_a_container(tenant):
    def lines(guest):
        return {*guest.config().partition("\n[")[0].splitlines()} & {*(GRANTS + LIMITS + IMAGE).splitlines()}

    ct, path = Ct(tenant.node, 400).create(rootfs="tree:0"), "/etc/pve/local/lxc/400.conf"
    tenant.node.write_file(path, GRANTS + IMAGE + ct.config())
    archive = tenant.back_up(400)
    tenant.task("lxc/400/snapshot", snapname="granted")
    tenant.task("lxc/400/snapshot/granted/rollback", start=1)
    assert ct.sh("cat /mnt/file") == "secret"
    granted = GRANTS.splitlines(keepends=True)
    current, _, snapshots = ct.config().partition("\n[")
    others = "".join(line for line in current.splitlines(keepends=True) if line not in granted)
    tenant.node.write_file(path, f"{LIMITS}{others}\n[{snapshots}")

    log = tenant.task("lxc/400/snapshot/granted/rollback", start=1)
    assert "No such file" in ct.sh("cat /mnt/file", check=False)
    assert lines(ct) == {*(LIMITS + IMAGE).splitlines()}
    assert all(key in log for key in ("dev0", "features", "lxc.mount.entry", "startup", "lxc.cap.drop"))
    tenant.task("lxc/400/status/stop", **{"overrule-shutdown": 0})
    assert "only root@pam" in tenant.call("lxc/400/clone", newid=401)["message"]

    restore = {"ostemplate": archive, "restore": 1, "storage": "tree"}
    assert "lxc.cap.drop" in tenant.task("lxc", vmid=400, force=1, **restore)
    assert lines(ct) == {*(LIMITS + IMAGE).splitlines()}
    tenant.task("lxc", vmid=401, **restore)
    tenant.task("lxc/401/clone", newid=402)
    assert lines(Ct(tenant.node, 402)) == {*IMAGE.splitlines()}


def test_token_cannot_undo_roots_settings_of_a_vm(tenant):
    def settings():
        config = tenant.call("qemu/500/config")["data"]
        return [config.get(key) for key in ("args", "affinity", "cores")]

    tenant.as_root("qm create 500 --scsi0 tree:0.001 --kvm 0 --cores 1 --args=-no-reboot")
    archive = tenant.back_up(500)
    tenant.task("qemu/500/snapshot", snapname="granted")
    tenant.as_root("qm set 500 --delete args --affinity 0 --cores 2")
    assert "only root@pam" in tenant.call("qemu/500/clone", newid=501, snapname="granted")["message"]
    assert "'args' is not restored" in tenant.task("qemu/500/snapshot/granted/rollback", start=0)
    assert settings() == [None, "0", 1]
    assert "'affinity' is not restored" in tenant.task("qemu", vmid=500, archive=archive, force=1)
    assert settings() == [None, "0", 1]
