"""Every VM option and operation parameter that can name a volume, storage or host path is authorized.

The cases come from the declarations. A new free-text option, sub-key or parameter fails here until it is
either listed as naming nothing, or shown to be decided by `storage.access.missing_privilege`.
"""

import re
from dataclasses import replace

import pytest

from quorate.api.operations.all import all_operations
from quorate.api.operations.nodes.qemu import config, rights
from quorate.api.operations.nodes.storage import access as storage_access
from quorate.guests.lxc.config import catalog
from quorate.guests.qemu import options
from quorate.guests.qemu.config.drives import MODELS
from quorate.schema import ROOT_ONLY, ApiError, Boolean, Check, Integer, Number, PropertyString, String
from quorate.schema.patterns import Pattern
from tests.support.guests import vm_api
from tests.unit.api import tenant_world
from tests.unit.api.tenant_world import MARKER, OTHER_DISK, VM, config_text, status_of

api, tenants = vm_api.api, tenant_world.tenants  # fixtures

PROBES = (
    *(MARKER, "srv/marker", "/dev/ttyS0", "cdrom", OTHER_DISK, "private:iso/a.iso", "private:snippets/a"),
    *("private:1", "private:cloudinit", "private", "01:00.0", "1-2", "/dev/parport0"),
)
"""Names that the tenant must not use. Each field gets those that its declaration accepts."""

PLAIN_OPTIONS = {
    *("affinity", "boot.legacy", "boot.order", "bootdisk", "cipassword", "ciuser", "description", "hotplug"),
    *("lock", "machine.type", "meta", "name", "nameserver", "searchdomain", "sshkeys", "startdate", "tags"),
    *("vmgenid", "numaN.cpus", "numaN.hostnodes"),
    *(f"cpu.{key}" for key in ("cputype", "flags", "hv-vendor-id", "phys-bits", "reported-model")),
    *(f"smbios1.{key}" for key in ("family", "manufacturer", "product", "serial", "sku", "uuid", "version")),
    *(f"{bus}.{key}" for bus in ("cdrom", "ideN", "sataN", "scsiN", "virtioN") for key in ("serial", "size")),
    *("cdrom.model", "cdrom.wwn", "ideN.model", "ideN.wwn", "sataN.wwn", "scsiN.wwn"),
    *("scsiN.product", "scsiN.vendor"),
    *("efidiskN.ms-cert", "efidiskN.size", "tpmstateN.size"),
    *(f"hostpciN.{prefix}{key}-id" for prefix in ("", "sub-") for key in ("vendor", "device")),
    *(f"ipconfigN.{key}" for key in ("ip", "ip6", "gw", "gw6")),
    *(f"netN.{key}" for key in ("bridge", "macaddr", "trunks", *MODELS)),
}
"""Free text that never reaches the storage layer and that QEMU never opens as a file."""

PLAIN_PARAMETERS = {
    *(
        "node",
        "vmid",
        "newid",
        "vms",
        "target",
        "pool",
        "snapname",
        "name",
        "description",
        "digest",
        "size",
        "machine",
        "key",
        "vncticket",
    ),
    *("ds", "snapshot", "content", "notes", "checksum"),
    *("delete", "revert", "idlist"),  # names of options; the old values are tested in test_vm_privileges.py
    "archive",  # tests/real/backup/test_vm_restore.py
    "image",  # only a name of the catalogue: test_image_catalogue.py
    "command",  # the monitor: root only, except for 'info' and 'help'; the agent: runs in the guest
    *("file", "input-data", "password", "username"),  # the agent passes them to the guest
    "filename",  # a name within the authorized storage
    "import-working-storage",  # accepted and never used
    "import-size",  # of disks that the same call allocates
    *("compression", "target-digest", "confirm-plan"),
    "target-vmid",  # test_vm_disk_reassign.py
    "tmpfilename",  # a host path, root only: test_storage_copy.py
    "url",  # HTTP only
    *("hostname", "ssh-public-keys", "prune-backups"),
    "reference",  # of an image in a registry
    "packages",  # Debian's, for a template; root only
}

STORAGE_PARAMETERS = {
    ("POST", "/nodes/{node}/qemu", "storage"): {"vmid": "300", "scsi0": "0.001"},
    ("POST", "/nodes/{node}/qemu/{vmid}/clone", "storage"): {"newid": "300"},
    ("POST", "/nodes/{node}/qemu/{vmid}/move_disk", "storage"): {"disk": "scsi0"},
    ("POST", "/nodes/{node}/qemu/{vmid}/migrate", "targetstorage"): {"target": "n2"},
    ("POST", "/nodes/{node}/qemu/{vmid}/status/suspend", "statestorage"): {"todisk": "1"},
}
"""Parameters that handlers authorize, each with the rest of a valid call."""

CONTAINER_PARAMETERS = {
    ("POST", "/nodes/{node}/lxc", "ostemplate"): {"vmid": "300", "storage": "data", "unprivileged": "1"},
    ("POST", "/nodes/{node}/lxc", "storage"): {"vmid": "300", "ostemplate": "data", "unprivileged": "1"},
    ("POST", "/nodes/{node}/lxc/{vmid}/clone", "storage"): {"newid": "300"},
    ("POST", "/nodes/{node}/lxc/{vmid}/move_volume", "storage"): {"volume": "rootfs"},
    ("POST", "/nodes/{node}/lxc/{vmid}/migrate", "target-storage"): {"target": "n2"},
}

PRUNE = "/nodes/{node}/storage/{storage}/prunebackups"

FILE_RESTORE = [f"/nodes/{{node}}/storage/{{storage}}/file-restore/{end}" for end in ("list", "download")]
"""They authorize the backup, and their path is within it: test_restic_files.py."""

CONTAINER_OPTIONS = catalog.OPTIONS
"""test_container_config.py probes each of them."""

LISTINGS = ("/nodes/{node}/storage", "/nodes/{node}/storage/{storage}")
"""The first filters its entries by privilege; the second is a fixed index."""

OPERATIONS = [
    operation
    for operation in all_operations()
    if re.match(r"/nodes/\{node\}/(qemu|lxc|storage|\w+all$)", operation.path)
]


def is_free_text(declared):
    return not isinstance(declared, Boolean | Integer | Number) and not getattr(declared, "enum", None)


def option_fields(declarations):
    """Yield label, option, and the prefix of a value, for each free-text option and sub-key."""
    for key, declared in declarations.items():
        label = re.sub(r"\d+$", "N", key) if key != "smbios1" else key
        if isinstance(declared, PropertyString):
            base = "none," if "file" in declared.keys else "size=1," if key == "ivshmem" else ""
            for name, field in declared.keys.items():
                if is_free_text(field):
                    yield f"{label}.{name}", key, f"{'' if name in ('file', 'volume') else base}{name}="
        elif is_free_text(declared):
            yield label, key, ""


def unauthorized_options(api, declarations, method, path, **call):
    """List the fields that are not classified as plain and that accept a name without authorizing it."""
    # The first and the last of each numbered family
    fields = [field for field in option_fields(declarations) if field[0] not in PLAIN_OPTIONS]
    fields = {*{f[0]: f for f in fields}.values(), *{f[0]: f for f in reversed(fields)}.values()}
    found = set()
    for label, key, prefix in fields:
        values = [
            prefix + probe for probe in PROBES if declarations[key].check(key, prefix + probe)[1] is None
        ]
        if not values:
            found.add(f"{label}: accepts no probe")
        if label.endswith((".file", ".volume")) and "media" in declarations[key].keys:
            values += [f"{value},media=cdrom" for value in values]
        for value in values:
            if status_of(api, method, path, "admin@pve", **call, **{key: value}) != 403:
                found.add(label)
    return sorted(found)


@pytest.fixture
def any_option(monkeypatch):
    """Open the root-only options to the tenant, so that only the check of the named resource can refuse."""
    monkeypatch.setattr(rights, "privilege_for", lambda *_: "VM.Config.Options")


@pytest.mark.parametrize(
    "operation",
    [operation for operation in OPERATIONS if "scsi0" in operation.parameters],
    ids=lambda operation: operation.name,
)
def test_every_option_that_names_a_resource_is_authorized(tenants, any_option, operation):
    path = operation.path.format(node="n1", vmid=201)
    call = {} if "{vmid}" in operation.path else {"vmid": "300"}
    before = config_text(tenants)
    assert unauthorized_options(tenants, options.OPTIONS, operation.method, path, **call) == []
    assert config_text(tenants) == before


def test_option_check_detects_new_unauthorized_option_and_sub_key(tenants, any_option, monkeypatch):
    drive = options.OPTIONS["scsi0"]
    mutants = {
        "splash": String(optional=True),
        "template-image": String(pattern=Pattern(r"\w+:vztmpl/\S+", "a template"), optional=True),
        "scsi0": replace(drive, keys={**drive.keys, "overlay": String(optional=True)}),
    }
    for key, declared in mutants.items():
        monkeypatch.setitem(options.OPTIONS, key, declared)
        monkeypatch.setitem(config.OPERATIONS[0].parameters, key, declared)
    assert unauthorized_options(tenants, mutants, "PUT", f"{VM}/config") == [
        "scsiN.overlay",
        "splash",
        "template-image: accepts no probe",
    ]


def test_options_are_refused_by_the_one_function_alone(tenants, any_option, monkeypatch):
    monkeypatch.setattr(storage_access, "missing_privilege", lambda *_: None)
    chosen = {key: options.OPTIONS[key] for key in ("args", "cicustom", "unused0", "vmstatestorage")}
    found = unauthorized_options(tenants, chosen, "PUT", f"{VM}/config")
    assert {label.partition(".")[0] for label in found} == {"args", "cicustom", "unusedN", "vmstatestorage"}


def test_plain_lists_have_no_stale_entries():
    assert {label for label, _, _ in option_fields(options.OPTIONS)} >= PLAIN_OPTIONS
    assert {name for operation in OPERATIONS for name in operation.parameters} >= PLAIN_PARAMETERS


def test_every_operation_parameter_is_classified():
    unclassified = []
    for operation in OPERATIONS:
        if "/firewall/" in operation.path:  # rules name addresses and ports
            continue
        if operation.path.endswith("/remote_migrate"):  # the other cluster authorizes: test_incoming_api.py
            continue
        if operation.path.endswith(("{storage}/relocate", "{storage}/accept")):  # as for defining a storage
            assert operation.permission == Check("/storage", ("Datastore.Allocate",))
            continue
        for name, declared in operation.parameters.items():
            is_option = "scsi0" in operation.parameters and declared is options.OPTIONS.get(name)
            is_option |= "rootfs" in operation.parameters and name in CONTAINER_OPTIONS
            if operation.permission is ROOT_ONLY or operation.path in FILE_RESTORE:
                continue
            if is_option or declared.root_only or not is_free_text(declared) or name in PLAIN_PARAMETERS:
                continue
            if (operation.method, operation.path, name) in (*STORAGE_PARAMETERS, *CONTAINER_PARAMETERS):
                continue
            if name == "volume" and isinstance(operation.permission, storage_access.VolumeRule):
                continue
            if name == "storage" and (
                name in operation.permission.parameters() or operation.path in (*LISTINGS, PRUNE)
            ):
                continue
            unclassified.append(f"{operation.method} {operation.path}: {name}")
    assert unclassified == []


@pytest.mark.parametrize(("method", "path", "name"), STORAGE_PARAMETERS)
def test_storage_parameter_is_decided_by_the_one_function(tenants, monkeypatch, method, path, name):
    call = {**STORAGE_PARAMETERS[method, path, name], name: "private"}
    url = path.format(node="n1", vmid=201)
    assert status_of(tenants, method, url, "admin@pve", **call) == 403
    monkeypatch.setattr(storage_access, "missing_privilege", lambda *_: None)
    assert status_of(tenants, method, url, "admin@pve", **call) not in (400, 403)


@pytest.mark.parametrize(("method", "path", "name"), CONTAINER_PARAMETERS)
def test_container_is_refused_a_storage_without_the_privilege(tenants, method, path, name):
    root = tenants.settings.mountpoint
    (root / "storage.cfg").write_text(tenant_world.STORAGES.replace("images,", "images,rootdir,vztmpl,"))
    tenant_world.config_file(tenants).unlink()
    (root / "nodes/n1/lxc").mkdir(exist_ok=True)
    (root / "nodes/n1/lxc/201.conf").write_text(f"rootfs: {tenant_world.OWN_DISK},size=4K\nunprivileged: 1\n")
    call = {**CONTAINER_PARAMETERS[method, path, name], name: "private"}
    if "ostemplate" in call:
        call["ostemplate"] += ":vztmpl/a.tar"
    with pytest.raises(ApiError, match="/storage/private") as refusal:
        tenants(method, path.format(node="n1", vmid=201), "admin@pve", **call)
    assert refusal.value.status == 403


@pytest.mark.parametrize("call", [{}, {"vmid": "201"}])
def test_pruning_needs_a_privilege_on_the_storage(tenants, call):
    path = PRUNE.format(node="n1", storage="private")
    assert status_of(tenants, "DELETE", path, "keeper@pve", **call, **{"prune-backups": "keep-last=1"}) == 403
