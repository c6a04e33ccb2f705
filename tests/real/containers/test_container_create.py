"""Creating and destroying containers on real file systems, with real tar and namespaces."""

from __future__ import annotations

import gzip
import os
import random
import threading
from contextlib import suppress

import pytest

from lab.guests.debian_container import ensure_busybox_template
from quorate.access.crypt import check_password
from quorate.config.guest import GuestFile
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc import create, credentials
from quorate.guests.lxc.config import options
from quorate.guests.lxc.jail import unpack
from quorate.guests.workflows.container import Container
from quorate.guests.workflows.destroy import destroy_guest
from quorate.storage import stall
from tests.real.containers.support_templates import (
    BASE,
    compressed,
    directory,
    fifo,
    hardlink,
    member,
    null_device,
    oci,
    oci_files,
    symlink,
    tar,
)
from tests.real.containers.support_volumes import api as api, node as node, sh

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f me@example"
NOISE = random.Random(1).randbytes(1 << 20)
BOTH_KINDS = pytest.mark.parametrize("unprivileged", ["1", "0"])


def make(node, archive, *, vmid=100, logins=None, ignore_errors=False, **values):
    path = node.at("/template.tar")
    path.write_bytes(archive)
    values = {**create.DEFAULTS, "rootfs": "disks:0", **values}
    create.create(node.host, vmid, str(path), values, logins=logins, ignore_errors=ignore_errors)


def refused(node, message, archive, **values):
    """The creation fails with the message and leaves nothing."""
    with pytest.raises(GuestError, match=message):
        make(node, archive, **values)
    assert node.volids("disks") == []
    assert list(node.host.settings.mountpoint.glob("nodes/n1/lxc/*")) == []


def test_api_creates_a_container_with_owners_acls_and_attributes_then_destroys_it(node) -> None:
    template = node.storages.directory("local", "vztmpl") / "busybox.tar.zst"
    template.write_bytes(ensure_busybox_template().read_bytes())
    given = {"rootfs": "disks:0.1", "mp0": "spare:0.01,mp=/srv,ro=1", "ssh-public-keys": f"\ufeff{KEY}\r\n"}
    net0 = "name=eth0,bridge=vmbr0,ip=192.0.2.5/24,gw=192.0.2.1"
    ostemplate = "local:vztmpl/busybox.tar.zst"
    node.api("POST", "/nodes/n1/lxc", vmid=100, ostemplate=ostemplate, password="secret", net0=net0, **given)

    values = node.values()
    assert values.pop("net0").startswith("name=eth0,bridge=vmbr0,gw=192.0.2.1,hwaddr=")
    assert values.pop("rootfs").startswith("disks:100/vm-100-disk-0.raw,size=")
    assert values.pop("mp0").startswith("spare:100/vm-100-disk-0.raw,mp=/srv,ro=1,size=")
    assert values == {**create.DEFAULTS, "arch": "amd64", "hostname": "CT100", "ostype": "alpine"}
    assert node.inside("stat -c '%u:%g %a %h' srv/samples/owned") == "101234:105678 640 2\n"
    assert "user:101234:rw-" in node.inside("getfacl -n srv/samples/acl")
    assert node.inside("getfattr --only-values -n user.origin srv/samples/xattr") == "template"
    capability = node.inside("getfattr -e hex -n security.capability srv/samples/capability")
    assert "0x0100000300200000000000000000000000000000a0860100" in capability
    assert node.inside("stat -c '%s %b' srv/samples/sparse") == f"{64 << 20} 0\n"
    assert node.inside("stat -c '%u %a' etc/shadow root/.ssh/authorized_keys") == "100000 640\n100000 600\n"
    assert check_password("secret", node.inside("cat etc/shadow").split(":")[1])
    assert f"\n{KEY}\n" in node.inside("cat root/.ssh/authorized_keys")
    assert "\taddress 192.0.2.5\n" in node.inside("cat etc/network/interfaces")

    (node.host.settings.mountpoint / "firewall").mkdir(exist_ok=True)
    (firewall := node.host.settings.mountpoint / "firewall/100.fw").write_text("[OPTIONS]\n")
    node.call("DELETE", "")
    assert node.volids("disks") == node.volids("spare") == []
    assert not firewall.exists()
    assert list(node.host.settings.mountpoint.glob("nodes/n1/lxc/*")) == []


def test_api_creates_a_template(node) -> None:
    (node.storages.directory("local", "vztmpl") / "base.tar.gz").write_bytes(gzip.compress(tar(files=BASE)))
    given = {"vmid": 100, "ostemplate": "local:vztmpl/base.tar.gz", "rootfs": "disks:0.01", "template": 1}
    node.api("POST", "/nodes/n1/lxc", **given)
    assert node.values()["template"] == "1"
    assert node.volids("disks") == ["disks:100/base-100-disk-0.raw"]


def test_each_container_gets_its_own_host_keys(node) -> None:
    archive = tar(
        files={**BASE, "etc/ssh/ssh_host_ed25519_key": "shared", "etc/ssh/ssh_host_dsa_key": "shared"}
    )
    keys = set()
    for vmid in (100, 101):
        make(node, archive, vmid=vmid)
        names = [f"ssh_host_{kind}_key" for kind in ("ecdsa", "ed25519", "rsa")]
        assert node.inside("ls etc/ssh", vmid).split() == [n + end for n in names for end in ("", ".pub")]
        for name in names:
            derived, stored = node.inside(
                f"ssh-keygen -y -f etc/ssh/{name}; cat etc/ssh/{name}.pub", vmid
            ).splitlines()
            assert stored == f"{derived.strip()} root@CT{vmid}"
            keys.add(derived)
    assert len(keys) == 6


@pytest.mark.parametrize("program", ["gzip", "xz", "zstd", "bzip2"])
def test_compression_is_detected_by_content_and_truncation_is_refused(node, program) -> None:
    archive = compressed(program, tar(member("noise", NOISE[:200_000]), files=BASE))
    refused(node, "truncated, damaged or not a tar archive", archive[:-3], ignore_errors=True)
    make(node, archive)
    assert node.inside("stat -c %s noise") == "200000\n"


@pytest.mark.parametrize(
    "archive",
    [
        pytest.param(b"", id="empty"),
        pytest.param(b"<html>Not found</html>\n" * 100, id="web page"),
        pytest.param(tar(member("noise", NOISE), files=BASE)[:500_000], id="cut inside a member"),
        pytest.param(tar(files=BASE)[:2048], id="cut between members"),
        pytest.param(gzip.compress(tar(files=BASE)[:2048]), id="cut before compression"),
        pytest.param(tar(files=BASE).replace(b"etc/group", b"etc/grouq"), id="damaged header"),
        pytest.param(oci([tar(member("noise", NOISE), files=BASE)])[:500_000], id="cut image"),
        pytest.param(oci([tar(files=BASE)]).replace(b"ID=debian", b"ID=devuan"), id="damaged layer"),
        pytest.param(oci([tar(member("noise", NOISE))[:500_000]]), id="cut layer"),
    ],
)
def test_damaged_template_is_refused_even_if_errors_are_ignored(node, archive) -> None:
    refused(node, "truncated", archive, ignore_errors=True)


@pytest.mark.parametrize(
    "wrap", [gzip.compress, lambda layer: oci([gzip.compress(layer)])], ids=["tar", "oci"]
)
def test_oversized_template_is_refused(node, wrap, monkeypatch) -> None:
    archive = wrap(tar(member("big", bytes(20 << 20)), files=BASE))
    refused(node, "does not fit .* larger size", archive, rootfs="disks:0.01", ignore_errors=True)
    monkeypatch.setattr(create, "MAX_TEMPLATE", 1 << 20)
    refused(node, "expands to more than 1 MiB", archive)


def test_volume_without_a_size_cannot_fill_its_storage(node) -> None:
    sh(f"mount -t tmpfs -o size=16M small {node.at('/disks')}")
    refused(node, "would fill the storage", gzip.compress(tar(member("big", bytes(15 << 20)), files=BASE)))


def test_device_nodes_need_a_privileged_container_or_ignored_errors(node, capfd) -> None:
    archive = tar(null_device("./dev/null"), null_device("srv/null"), files=BASE)
    refused(node, "srv/null: Cannot mknod.*ignore-unpack-errors", archive)
    make(node, archive, ignore_errors=True)
    assert node.inside("find . -type c") == ""
    make(node, archive, vmid=101, unprivileged="0")
    assert node.inside("find . -type c", 101) == "./srv/null\n"


@pytest.fixture
def outside(node):
    """A directory beside the storage that anybody may write to; afterwards it must be unchanged."""
    path = node.at("/outside")
    sh(f"mkdir -m 777 {path}; cd {path}; echo 'root:private' > secret; chmod 666 secret; mkfifo -m 666 pipe")
    describe = "stat -c '%n %u %a %h %s %y %z' . *; cat secret"
    before = sh(describe, path)
    yield path
    assert sh(describe, path) == before


def hostile_archives(outside):
    """Yield lists of members, each of which aims at the directory ``outside``."""
    up = "../" * 12 + str(outside).lstrip("/")
    yield [member(f"{outside}/secret", "x"), member(f"{up}/new", "x"), member("../../../../outside/new", "x")]
    for target in (outside, up, "../../../../outside"):
        yield [
            symlink("a", target),
            *(member(f"a/{name}", "x") for name in ("new", "secret", "pipe", ".wh.secret", ".wh..wh..opq")),
            directory("a/", mode=0o700),
            symlink("b", f"{target}/secret"),
            member("b", "x"),
            hardlink("c", f"{target}/secret"),
            hardlink("d", "a/secret"),
        ]
    edited = ("hosts", "hostname", "resolv.conf", "shadow", "passwd", "crontab", "inittab", ".pve-setup.tmp")
    for target in (f"{outside}/secret", f"{up}/secret", f"{outside}/pipe", f"{outside}/new"):
        yield [symlink(f"etc/{name}", target) for name in edited]
    yield [symlink(name, outside) for name in ("root", "etc/ssh", "etc/network", "etc/cron.d")]


@BOTH_KINDS
@pytest.mark.parametrize("kind", ["tar", "oci"])
def test_no_member_or_link_of_a_template_reaches_outside(node, outside, kind, unprivileged) -> None:
    logins, created = credentials.Logins("$6$salt$hash", (KEY,)), 0
    for vmid, members in enumerate(hostile_archives(outside), 100):
        layers = [tar(files=BASE), *map(tar, members[:1]), tar(*members[1:])]
        archive = tar(*members, files=BASE) if kind == "tar" else oci(layers)
        values = {
            "net0": "name=eth0,ip=dhcp,host-managed=0",
            "nameserver": "192.0.2.1",
            "unprivileged": unprivileged,
        }
        try:
            make(node, archive, vmid=vmid, logins=logins, ignore_errors=True, **values)
        except GuestError as err:
            assert "in the container: File exists" in str(err)  # noqa: PT017 - a dangling link as directory
        else:
            created += 1
            assert node.inside("grep -rl private . || true", vmid) == ""
    assert created == 8


@BOTH_KINDS
def test_links_on_an_existing_volume_do_not_lead_tar_outside(node, outside, unprivileged) -> None:
    """tar only distrusts the links that it creates itself."""
    node.create(rootfs="disks:0", unprivileged=unprivileged)
    node.inside(f"ln -s {outside} data; echo mine > kept")
    rootfs = node.values()["rootfs"]
    archive = tar(member("data/new", "x"), member("kept", "theirs"), files=BASE)
    make(node, archive, vmid=101, rootfs=rootfs, unprivileged=unprivileged, ignore_errors=True)
    assert node.inside("cat kept", 101) == "mine\n"
    with pytest.raises(GuestError, match="needs a new root volume"):
        make(node, oci([tar(member(".wh.kept"))]), vmid=102, rootfs=rootfs, unprivileged=unprivileged)
    destroy_guest(Container(node.host, 101))
    assert node.inside("cat kept") == "mine\n"


def test_fifos_and_devices_in_place_of_edited_files_are_replaced_unread(node) -> None:
    make(
        node,
        tar(fifo("etc/hosts"), fifo("etc/lsb-release"), null_device("etc/hostname"), files=BASE),
        unprivileged="0",
    )
    assert node.inside("test -f etc/hosts; test -f etc/hostname; cat etc/hostname") == "CT100\n"


def test_unknown_distribution_is_refused_unless_unmanaged(node, capfd) -> None:
    archive = tar(files={**BASE, "etc/os-release": "ID=other\n"})
    refused(node, "unknown distribution 'other'.*unmanaged", archive)
    make(node, archive, ostype="unmanaged", logins=credentials.Logins(keys=(KEY,)))
    assert node.inside("ls etc").split() == ["group", "os-release", "passwd"]
    assert "password and SSH keys have no effect" in "".join(capfd.readouterr())


def test_oci_layers_whiteouts_and_settings(node) -> None:
    lower = tar(
        member("gone/file", "x"),
        member("opaque/old", "x"),
        member("opaque/sub/old", "x"),
        member("changes/kind", "x"),
        directory("run"),
        symlink("var/run", "/run"),
        files=BASE,
    )
    upper = tar(
        member(".wh.gone"),
        member("opaque/sub/new", "x"),
        member("opaque/.wh..wh..opq"),
        member("changes", "now a file", uid=1000, gid=1001, mode=0o4750, mtime=1234567890),
        hardlink("again", "changes"),
        member("var/run/pid", "x", pax_headers={"SCHILY.xattr.user.note": "kept"}),
        null_device("dev/null"),
    )
    config = {
        "Entrypoint": ["/bin/app", "--name"],
        "Cmd": ["it's #1"],
        "Env": ["PATH=/bin", "MODE=image"],
        "WorkingDir": "/work",
        "User": "app",
        "Volumes": {"/data": {}},
    }
    layers = [gzip.compress(lower), compressed("zstd", upper), tar()]
    make(node, oci(layers, config), env="MODE=given", net0="name=eth0,ip=dhcp")

    assert node.inside(
        "test ! -e gone; test -d work; test -d data; find opaque run -type f | sort"
    ).split() == [
        "opaque/sub/new",
        "run/pid",
    ]
    assert node.inside("stat -c '%u:%g %a %h %Y' changes") == "101000:101001 4750 2 1234567890\n"
    assert node.inside("getfattr --only-values -n user.note run/pid") == "kept"
    section = node.config().current
    values = options.section_values(section)
    assert values["entrypoint"] == "/bin/app --name 'it'\"'\"'s #1'"
    assert (values["env"], values["cmode"], values["ostype"]) == (
        "PATH=/bin\0MODE=given",
        "console",
        "debian",
    )
    assert "host-managed=1" in values["net0"]
    assert dict(options.raw_entries(section)) == {
        "lxc.init.cwd": "/work",
        "lxc.init.uid": "1000",
        "lxc.init.gid": "1001",
        "lxc.init.groups": "44",
        "lxc.signal.halt": "SIGTERM",
    }


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ({"Env": ["A=1\nlxc.hook.pre-start: /bin/true"]}, "Env has a line break"),
        ({"WorkingDir": "/\rlxc.idmap: u 0 0 1"}, "WorkingDir has a line break"),
        ({"StopSignal": "9 x"}, "not a signal"),
        ({"User": "nobody"}, "not in its /etc/passwd"),
        ({"Cmd": "text"}, "not a list"),
    ],
)
def test_image_cannot_add_lines_to_the_config(node, config, message) -> None:
    refused(node, message, oci([tar(files=BASE)], config))


def test_malformed_image_index_is_refused(node) -> None:
    files = oci_files([tar(files=BASE)])
    refused(node, "malformed", tar(files={**files, "index.json": "[]"}))
    refused(node, "not a SHA-256", tar(files={**files, "index.json": '{"manifests": [{"digest": "../x"}]}'}))


def restore(node, archive, text):
    """Restore through a pipe, over container 100."""

    def feed():
        with suppress(BrokenPipeError), os.fdopen(writable, "wb") as pipe:
            pipe.write(archive)

    with create.building(node.host, 100, GuestFile(text), overwrite=True) as draft:
        readable, writable = os.pipe()  # only now, or the watcher process would keep it open
        feeder = threading.Thread(target=feed)
        feeder.start()
        try:
            draft.unpack(readable, "backup")
        finally:
            os.close(readable)
            feeder.join()
        draft.set_up_restored()


def test_overwriting_keeps_the_old_container_until_success_and_its_volumes_after(node) -> None:
    make(node, tar(files=BASE))
    before = node.values()
    text = "rootfs: disks:0\nmp0: disks:0,mp=/var/lib/db\nunprivileged: 1\n"
    members = [member("./etc/vzdump/pct.conf", text), directory("./var/lib/db", uid=70, mode=0o700)]
    archive = tar(*members, member("noise", NOISE), files=BASE)
    with pytest.raises(GuestError, match="truncated"):
        restore(node, archive[:500_000], text)
    assert (node.values(), len(node.volids("disks"))) == (before, 1)
    restore(node, archive, text)
    assert node.values()["unused0"] == before["rootfs"].partition(",")[0]
    assert node.inside("test ! -e etc/vzdump; stat -c '%u %a' var/lib/db") == "100070 700\n"


def test_source_that_stalls_is_given_up(node, monkeypatch) -> None:
    monkeypatch.setattr(stall, "STALL_TIMEOUT", 0.2)
    readable, writable = os.pipe()
    with (
        pytest.raises(GuestError, match="made no progress"),
        create.building(node.host, 100, GuestFile("rootfs: disks:0\n")) as draft,
    ):
        draft.unpack(readable, "backup")
    os.close(readable)
    with pytest.raises(BrokenPipeError):  # tar is gone
        os.write(writable, b"x")
    os.close(writable)


def test_destroy_frees_the_volumes_of_a_killed_creation(node) -> None:
    with create.building(node.host, 100, GuestFile("rootfs: disks:0\n")):
        during = node.config().to_text()
    (node.host.settings.mountpoint / "nodes/n1/lxc/100.conf").write_text(during)
    assert "lock: create" in during
    destroy_guest(Container(node.host, 100))
    assert node.volids("disks") == []


@pytest.mark.parametrize(
    ("values", "message"), [({"protection": "1"}, "protection"), ({"lock": "backup"}, "locked")]
)
def test_destroy_and_overwrite_refuse_a_protected_or_locked_container(node, values, message) -> None:
    node.create(rootfs="disks:0", **values)
    with pytest.raises(GuestError, match=message):
        destroy_guest(Container(node.host, 100))
    with pytest.raises(GuestError, match=message):
        restore(node, b"", "rootfs: disks:0\n")
    assert len(node.volids("disks")) == 1


def test_missing_decompressor_names_its_package(monkeypatch) -> None:
    monkeypatch.setattr(unpack, "COMMAND_PATH", "/nonexistent")
    with pytest.raises(GuestError, match="apt install xz-utils"):
        unpack.decompressor("xz")
