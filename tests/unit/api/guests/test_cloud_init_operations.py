"""Cloud-init through the API, on real volumes: instance IDs, pending changes, keys and passwords."""

import gzip
import io
import json
import re
import subprocess
from pathlib import Path
from urllib.parse import quote

import pytest
from pycdlib import PyCdlib

from quorate.cli.commands.qm import main as qm
from quorate.cli.framework import operation_commands
from quorate.config.guest import GuestFile
from quorate.guests.qemu.cloudinit.cloud_init import Surroundings, disc
from quorate.guests.qemu.cloudinit.disc_image import disc_image
from quorate.guests.qemu.config.audit import audit_config
from quorate.schema import ApiError
from tests.support.guests import vm_api
from tests.support.guests.vm_api import PUBLIC_KEY, text_of

api = vm_api.api  # fixture

VM = "/nodes/n1/qemu/100"
VOLUME = "/disks/images/100/vm-100-cloudinit.raw"
BY_RELEASE, BY_ORIGINAL = "creation-qemu=7.2,ctime=1", "creation-qemu=7.2.0,ctime=1"
RELEASED_IMAGE = gzip.decompress(
    (Path(__file__).parents[3] / "vectors/released/824094b/cloud-init-web.iso.gz").read_bytes()
)
"""The CD that the released version wrote for a VM with ``name: web`` and no other options."""
ORIGINAL_IMAGE = disc_image(*disc({"name": "web"}, Surroundings(vmid=100)))


def store_vm(api, image=b"", **options):
    """Store VM 100 with a cloud-init volume that holds ``image``, or with None is missing."""
    conf = {"name": "web", "ide2": "disks:100/vm-100-cloudinit.raw,media=cdrom", **options}
    text = "".join(f"{key}: {value}\n" for key, value in conf.items())
    (api.settings.mountpoint / "nodes/n1/qemu-server/100.conf").write_text(text)
    volume = api.settings.at(VOLUME)
    volume.parent.mkdir(parents=True, exist_ok=True)
    if image is not None:
        volume.write_bytes(image.ljust(4 << 20, b"\0"))


def read_file(image, name):
    iso, content = PyCdlib(), io.BytesIO()
    iso.open_fp(io.BytesIO(image))
    iso.get_file_from_iso_fp(content, joliet_path=f"/{name}")
    iso.close()
    return content.getvalue()


def regenerate(api, name="meta-data"):
    api("PUT", f"{VM}/cloudinit")
    return read_file(api.settings.at(VOLUME).read_bytes(), name)


def refusal(api, **options):
    before = text_of(api)
    with pytest.raises(ApiError) as error:
        api("PUT", f"{VM}/config", **options)
    assert (error.value.status, text_of(api)) == (400, before)
    return " ".join(error.value.errors.values())


@pytest.mark.parametrize(
    ("meta", "image", "expected"),
    [
        pytest.param(BY_RELEASE, RELEASED_IMAGE, RELEASED_IMAGE, id="created by the release"),
        pytest.param(BY_RELEASE, None, RELEASED_IMAGE, id="created by the release, volume lost"),
        pytest.param(BY_ORIGINAL, RELEASED_IMAGE, RELEASED_IMAGE, id="from the original, run by the release"),
        pytest.param(BY_ORIGINAL, ORIGINAL_IMAGE, ORIGINAL_IMAGE, id="from the original"),
        pytest.param(BY_ORIGINAL, None, ORIGINAL_IMAGE, id="from the original, without the volume"),
        pytest.param(
            BY_RELEASE, ORIGINAL_IMAGE, ORIGINAL_IMAGE, id="created by the release, run by the original"
        ),
    ],
)
def test_guest_keeps_the_instance_id_that_it_has_seen(api, meta, image, expected):
    assert read_file(RELEASED_IMAGE, "meta-data") != read_file(ORIGINAL_IMAGE, "meta-data")
    store_vm(api, image, meta=meta)
    dumped = api("GET", f"{VM}/cloudinit/dump", type="meta").encode()
    assert dumped == regenerate(api) == read_file(expected, "meta-data")


def test_instance_id_returns_when_a_change_is_undone(api):
    store_vm(api, RELEASED_IMAGE, meta=BY_ORIGINAL)
    before = regenerate(api)
    api("PUT", f"{VM}/config", ciuser="bob")
    assert regenerate(api) != before
    api("PUT", f"{VM}/config", delete="ciuser")
    assert regenerate(api) == before


def test_record_is_ignored_after_an_older_node_has_rewritten_the_image(api):
    store_vm(api, meta=BY_ORIGINAL)
    regenerate(api)
    with api.settings.at(VOLUME).open("r+b") as volume:
        volume.write(RELEASED_IMAGE)
    assert b"quorate cloud-init record" in api.settings.at(VOLUME).read_bytes()
    assert regenerate(api) == read_file(RELEASED_IMAGE, "meta-data")


def test_pending_lists_changes_until_the_drive_is_written(api, capsys, monkeypatch):
    store_vm(api, ciuser="bob", cipassword="$5$a$b", nameserver="10.0.0.2")
    assert all("value" not in entry for entry in api("GET", f"{VM}/cloudinit"))
    regenerate(api)
    api("PUT", f"{VM}/config", delete="nameserver", cipassword="other", name="db", memory="64")
    assert api("GET", f"{VM}/cloudinit") == [
        {"key": "cipassword", "value": "**********", "pending": "**********"},
        {"key": "ciuser", "value": "bob"},
        {"key": "name", "value": "web", "pending": "db"},
        {"key": "nameserver", "value": "10.0.0.2", "delete": 1},
    ]
    monkeypatch.setattr("quorate.tasks.local_node", lambda: "n1")
    monkeypatch.setattr("os.geteuid", lambda: 0)
    capsys.readouterr()
    assert qm.main(["cloudinit", "pending", "100"], api.settings) == 0
    assert capsys.readouterr().out.endswith("cur name: web\nnew name: db\ndel nameserver: 10.0.0.2\n")
    regenerate(api)
    assert all(entry.keys() == {"key", "value"} for entry in api("GET", f"{VM}/cloudinit"))


def test_drive_of_another_version_has_no_pending_changes_if_its_id_matches(api):
    store_vm(api, RELEASED_IMAGE)
    assert api("GET", f"{VM}/cloudinit") == [{"key": "name", "value": "web"}]


def test_compressed_snippet_arrives_unchanged_and_is_erased_with_its_option(api):
    (api.settings.mountpoint / "storage.cfg").write_text(
        "dir: disks\n\tpath /disks\n\tcontent images,snippets\n"
    )
    snippet = gzip.compress(b"#cloud-config\n") + b"secret" * 50_000
    api.settings.at("/disks/snippets").mkdir(parents=True)
    api.settings.at("/disks/snippets/user.gz").write_bytes(snippet)
    store_vm(api, cicustom="user=disks:snippets/user.gz")
    assert regenerate(api, "user-data") == snippet
    assert api("GET", f"{VM}/cloudinit/dump", type="user").encode()
    api("PUT", f"{VM}/config", delete="cicustom")
    regenerate(api)
    assert b"secret" not in api.settings.at(VOLUME).read_bytes()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_snippet_arrives_as_plain_utf_8_however_it_was_saved(api, encoding):
    (api.settings.mountpoint / "storage.cfg").write_text(
        "dir: disks\n\tpath /disks\n\tcontent images,snippets\n"
    )
    snippet = "#cloud-config\nhostname: zürich\n"
    api.settings.at("/disks/snippets").mkdir(parents=True)
    api.settings.at("/disks/snippets/user.yaml").write_text(snippet, encoding)
    store_vm(api, cicustom="user=disks:snippets/user.yaml")
    assert regenerate(api, "user-data") == snippet.encode()


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    """Key files by name, as ssh-keygen writes them."""
    directory = tmp_path_factory.mktemp("keys")

    def keygen(*argv):
        return subprocess.run(
            ["ssh-keygen", "-q", *argv], cwd=directory, check=True, capture_output=True
        ).stdout

    for kind, bits in (("ed25519", "256"), ("ecdsa", "256"), ("rsa", "1024")):
        keygen("-t", kind, "-b", bits, "-N", "", "-C", "bob: at work", "-f", kind)
    keygen("-s", "ed25519", "-I", "bob", "ecdsa.pub")
    (directory / "rfc4716").write_bytes(keygen("-e", "-f", "rsa.pub"))
    return {path.name: path.read_text() for path in directory.iterdir()}


def test_authorized_keys_file_is_accepted(api, keys):
    store_vm(api)
    lines = [keys[f"{name}.pub"] for name in ("ed25519", "ecdsa", "ecdsa-cert")]
    text = "".join(["# team\n\n", *lines, 'no-pty,command="echo \\"a b\\"" ', keys["rsa.pub"]])
    api("PUT", f"{VM}/config", sshkeys=quote(text.replace("\n", "\r\n"), safe=""))
    assert keys["rsa.pub"].split()[1].encode() in regenerate(api, "user-data")


def test_private_key_is_refused_without_being_shown(api, keys, capsys):
    store_vm(api)
    for text in (keys["ed25519"], keys["rsa.pub"] + keys["ed25519"]):
        assert "ending in .pub" in refusal(api, sshkeys=text)
    with pytest.raises(ApiError) as error:
        api("POST", "/nodes/n1/qemu", vmid="101", sshkeys=keys["ed25519"])
    assert "private key" in error.value.errors["sshkeys"]
    assert "BEGIN" not in f"{capsys.readouterr()}{error.value.errors}"


def test_other_text_than_a_public_key_is_refused_with_the_cause(api, keys):
    store_vm(api)
    rsa = keys["rsa.pub"]
    assert "ssh-keygen -i" in refusal(api, sshkeys=keys["rfc4716"])
    assert "key 1 is damaged" in refusal(api, sshkeys=f"{rsa[:72]}\n{rsa[72:]}")
    assert "key 1 is damaged" in refusal(api, sshkeys=rsa.replace("ssh-rsa", "ssh-dss"))
    assert "key 2 is not an OpenSSH public key" in refusal(api, sshkeys=f"{rsa}/root/.ssh/id_rsa.pub")


def test_stored_private_key_is_reported_at_start_and_by_the_doctor(api, keys, capsys):
    store_vm(api, sshkeys=quote(keys["ed25519"], safe=""))
    regenerate(api)
    assert "replace that key pair" in capsys.readouterr().err
    assert [finding.key for finding in audit_config(100, GuestFile(text_of(api)))] == ["sshkeys"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_key_file_saved_on_windows_is_read(tmp_path, encoding):
    (tmp_path / "key.pub").write_bytes(f"{PUBLIC_KEY} jürgen\r\n".encode(encoding))
    assert operation_commands.file_text(str(tmp_path / "key.pub")) == f"{PUBLIC_KEY} jürgen\n"


def test_unsupported_format_is_refused_when_set(api):
    store_vm(api)
    assert "'opennebula' is not supported" in refusal(api, citype="opennebula")


def test_windows_password_is_not_hashed_and_is_masked_for_auditors(api, capsys):
    store_vm(api, ostype="win11")
    api("PUT", f"{VM}/config", cipassword="Pa$$ #word")
    assert json.loads(regenerate(api, "openstack/latest/meta_data.json"))["admin_pass"] == "Pa$$ #word"
    with (api.settings.mountpoint / "user.cfg").open("a") as users:
        users.write("user:eve@pve:1:0::::::\nacl:1:/vms/100:eve@pve:PVEAuditor:\n")
    shown = [api("GET", f"{VM}/cloudinit/dump", user="eve@pve", type=part) for part in ("user", "meta")]
    assert json.loads(shown[1])["uuid"] == json.loads(api("GET", f"{VM}/cloudinit/dump", type="meta"))["uuid"]
    shown += [api("GET", f"{VM}/{path}", user="eve@pve") for path in ("config", "pending", "cloudinit")]
    assert "Pa$$" not in f"{shown}{capsys.readouterr()}"


def test_os_type_of_the_same_call_decides_on_hashing(api):
    api("POST", "/nodes/n1/qemu", vmid="100", ostype="win11", cipassword="secret")
    assert "cipassword: secret\n" in text_of(api)
    api("PUT", f"{VM}/config", ostype="l26", cipassword="secret")
    assert "cipassword: $5$" in text_of(api)


@pytest.mark.parametrize("password", ["a\nargs: -S", " a", '"a"', "$5$salt$hash"])
def test_windows_password_that_cannot_be_stored_as_it_is_is_refused(api, password):
    store_vm(api, ostype="win11")
    assert "Windows" in refusal(api, cipassword=password)


def test_setting_the_same_password_keeps_its_hash(api):
    store_vm(api)
    hashes = []
    for password in ("secret", "secret", "other"):
        api("PUT", f"{VM}/config", cipassword=password)
        hashes += re.findall(r"cipassword: (\$5\$.*)", text_of(api))
    assert hashes[0] == hashes[1] != hashes[2]


def set_node_dns(api, number):
    api.settings.at("/etc").mkdir(exist_ok=True)
    servers = f"nameserver 10.0.{number}.1\nnameserver 10.0.{number}.2\n"
    api.settings.at("/etc/resolv.conf").write_text(f"search site{number}.example\n{servers}")


@pytest.mark.parametrize("lost", [VOLUME, "/etc/pve/cloud-init/100.json"])
@pytest.mark.parametrize(
    "options", [{}, {"citype": "configdrive2"}, {"ostype": "win11"}, {"searchdomain": "own"}]
)
def test_instance_id_survives_other_dns_settings_of_the_node(api, lost, options):
    def written():
        api("PUT", f"{VM}/cloudinit")
        return re.findall(rb"[0-9a-f]{40}(?=[\n\"])", api.settings.at(VOLUME).read_bytes())[0]

    store_vm(api, net0="virtio=BC:24:11:00:00:01", ipconfig0="ip=10.9.0.5/24", **options)
    set_node_dns(api, 1)
    first = written()
    api.settings.at(lost).unlink()  # after a failover, or when an older version wrote the drive
    set_node_dns(api, 2)
    assert written() == first
    api("PUT", f"{VM}/config", ciuser="ops")
    assert written() != first
    assert "10.0.2.1" in api("GET", f"{VM}/cloudinit/dump", type="network")


def test_vm_that_gives_up_its_own_name_server_gets_the_nodes(api):
    store_vm(api, nameserver="192.0.2.53")
    set_node_dns(api, 1)
    regenerate(api)
    api("PUT", f"{VM}/config", delete="nameserver")
    assert b"10.0.1.1" in regenerate(api, "network-config")
