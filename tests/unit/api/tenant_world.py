"""A node with two tenants: VM 201 belongs to the test's users, VM 200 to another tenant."""

import pytest

from quorate.schema import ApiError

VM = "/nodes/n1/qemu/201"
MARKER = "/srv/marker"
OWN_DISK = "data:201/vm-201-disk-0.raw"
OTHER_DISK = "data:200/vm-200-disk-0.raw"
OTHER_CLOUD_INIT = "data:200/vm-200-cloudinit.qcow2"
OWN_BACKUP = "data:backup/vzdump-qemu-201-2026_12_01-02_00_05.vma"
OTHER_BACKUP = "data:backup/vzdump-qemu-200-2026_12_01-02_00_05.vma"
ISO = "data:iso/a.iso"
SNIPPET = "data:snippets/secret.yaml"

STORAGES = "".join(
    f"dir: {name}\n\tpath /{name}\n\tcontent images,iso,backup,snippets,import\n\n"
    for name in ("data", "private")
)
USERS = "".join(f"user:{name}@pve:1:0::::::\n" for name in ("admin", "user", "bare", "auditor", "keeper")) + (
    "acl:1:/vms/201:admin@pve,bare@pve,keeper@pve:PVEVMAdmin:\n"
    "acl:1:/vms/300:admin@pve,bare@pve:PVEVMAdmin:\n"
    "acl:1:/vms/201:user@pve:PVEVMUser:\n"
    "acl:1:/vms/201:auditor@pve:PVEAuditor:\n"
    "acl:1:/storage/data:admin@pve,user@pve:PVEDatastoreUser:\n"
    "acl:1:/storage/data:keeper@pve:PVEDatastoreAdmin:\n"
)
"""``bare`` has no privilege on a storage; ``keeper`` administers the storage ``data``."""


@pytest.fixture
def tenants(api):
    (api.settings.mountpoint / "storage.cfg").write_text(STORAGES)
    (api.settings.mountpoint / "user.cfg").write_text(USERS)
    for path in (
        MARKER,
        *(f"/data/images/{vmid}/vm-{vmid}-disk-0.raw" for vmid in (200, 201)),
        *(f"/data/dump/{backup.partition('/')[2]}" for backup in (OWN_BACKUP, OTHER_BACKUP)),
        "/data/images/200/vm-200-cloudinit.qcow2",
        "/data/images/201/vm-201-disk-1.qcow2",
        "/data/template/iso/a.iso",
        "/data/snippets/secret.yaml",
    ):
        api.settings.at(path).parent.mkdir(parents=True, exist_ok=True)
        api.settings.at(path).write_text("secret\n".ljust(4096))
    config_file(api, 200).write_text(f"scsi0: {OTHER_DISK}\n")
    config_file(api).write_text(f"scsi0: {OWN_DISK},size=4K\n")
    return api


def config_file(api, vmid=201):
    return api.settings.mountpoint / f"nodes/n1/qemu-server/{vmid}.conf"


def config_text(api, vmid=201):
    return config_file(api, vmid).read_text()


def store(api, lines):
    """Append to VM 201's config, as root or an older version may have."""
    config_file(api).write_text(f"{config_text(api)}{lines}\n")


def status_of(api, method, path, user, /, **params):
    try:
        api(method, path, user, **params)
    except ApiError as error:
        return error.status
    return 200


def denial(api, method, path, user, /, **params):
    """Return the reason of the 403 that the call must get, and check that the config is unchanged."""
    before = config_text(api)
    with pytest.raises(ApiError) as error:
        api(method, path, user, **params)
    assert error.value.status == 403, error.value.message
    assert config_text(api) == before
    return error.value.message.removeprefix("Permission check failed (").removesuffix(")")
