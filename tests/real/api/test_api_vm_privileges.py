"""A limited user and that user's token on a real API server: pmxcfs, pvedaemon and pveproxy over TLS."""

import pytest

from tests.real.api.api_world import an_api_on_pmxcfs
from tests.real.filesystem.pmxcfs_world import NODE

pytestmark = pytest.mark.real

VMS = f"/nodes/{NODE}/qemu"
OWN_DISK, OTHER_DISK = "data:201/vm-201-disk-0.raw", "data:200/vm-200-disk-0.raw"
REFUSED = [
    ({"efidisk0": "/srv/marker"}, "only root@pam may use paths and devices of the host: '/srv/marker'"),
    ({"efidisk0": "local:1"}, "/storage/local, Datastore.AllocateSpace"),
    ({"unused0": OTHER_DISK}, "/vms/200, VM.Config.Disk"),
    ({"ide2": f"{OTHER_DISK},media=cdrom"}, "/vms/200, VM.Config.Disk"),
    ({"cicustom": "user=data:snippets/a.yaml"}, "/storage/data, Datastore.Allocate"),
    ({"startup": "order=1"}, "/, Sys.Modify"),
]


def test_limited_user_and_token_reach_only_their_own_volumes():
    with an_api_on_pmxcfs() as host:
        host.within(lambda: check_tenant(host))


def check_tenant(host):
    root = host.root_session()

    def as_root(method, path, /, **form):
        reply = host.api(method, path, root, form=form or None)
        assert reply.status == 200, (path, reply.reason, reply.body)
        return reply.data

    as_root("POST", "/storage", storage="data", type="dir", path="/srv/data", content="images,snippets")
    for vmid, disk in (("200", OTHER_DISK), ("201", OWN_DISK)):
        as_root("POST", f"/nodes/{NODE}/storage/data/content", vmid=vmid, filename="", size="1M")
        config = host.settings.mountpoint / f"nodes/{NODE}/qemu-server/{vmid}.conf"
        host.put(config, f"scsi0: {disk}\n".encode(), 0o640)
    as_root("POST", "/access/users", userid="tenant@pve", password="a long secret")
    secret = as_root("POST", "/access/users/tenant@pve/token/ci", privsep="1")["value"]
    for path, role in (("/vms/201", "PVEVMAdmin"), ("/storage/data", "PVEDatastoreUser")):
        as_root("PUT", "/access/acl", path=path, roles=role, users="tenant@pve", tokens="tenant@pve!ci")
    user = {"session": host.login("tenant@pve", "a long secret")}
    token = {"headers": {"Authorization": f"PVEAPIToken=tenant@pve!ci={secret}"}}

    for caller, cache in ((user, "none"), (token, "writeback")):
        for method in ("PUT", "POST"):
            for form, reason in REFUSED:
                reply = host.api(method, f"{VMS}/201/config", form=form, **caller)
                assert (reply.status, reply.reason) == (403, f"Permission check failed ({reason})")
        reply = host.api("POST", f"{VMS}/201/clone", form={"newid": "300"}, **caller)
        assert (reply.status, reply.reason) == (403, "Permission check failed (/vms/300, VM.Allocate)")
        reply = host.api("PUT", f"{VMS}/201/config", form={"scsi0": f"{OWN_DISK},format=qcow2"}, **caller)
        assert "does not match volume" in reply.reason
        drive = f"{OWN_DISK},cache={cache},discard=on"
        assert host.api("PUT", f"{VMS}/201/config", form={"scsi0": drive}, **caller).status == 200
        stored = as_root("GET", f"{VMS}/201/config")
        assert stored == {"scsi0": f"{drive},size=1M", "digest": stored["digest"]}

    # The token has only its own permissions, whatever its user gains.
    as_root("PUT", "/access/acl", path="/vms/200", roles="PVEVMAdmin", users="tenant@pve")
    attach = {"scsi1": OTHER_DISK}
    assert host.api("PUT", f"{VMS}/201/config", form=attach, **token).status == 403
    assert host.api("PUT", f"{VMS}/201/config", form=attach, **user).status == 200
