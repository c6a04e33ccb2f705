"""Builds tar templates and OCI archives with any members, including those that no tool would write."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import subprocess
import tarfile
import tempfile
from contextlib import contextmanager

PAST = "--faked-system-time=20200101T000000!"
BASE = {
    "etc/os-release": "ID=debian\nVERSION_ID=12\n",
    "etc/passwd": "root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n",
    "etc/group": "root:x:0:\napp:x:1001:\nvideo:x:44:app\n",
    "sbin/init": "",
}
"""Enough to be set up as Debian."""


def member(name, content=b"", kind=tarfile.REGTYPE, **attributes):
    info, data = tarfile.TarInfo(name), content.encode() if isinstance(content, str) else content
    info.type, info.size, info.mode = kind, len(data), 0o755 if kind == tarfile.DIRTYPE else 0o644
    for key, value in attributes.items():
        setattr(info, key, value)
    return info, data


def directory(name, **attributes):
    return member(name, kind=tarfile.DIRTYPE, **attributes)


def symlink(name, target):
    return member(name, kind=tarfile.SYMTYPE, linkname=str(target))


def hardlink(name, target):
    return member(name, kind=tarfile.LNKTYPE, linkname=str(target))


def fifo(name):
    return member(name, kind=tarfile.FIFOTYPE)


def null_device(name):
    return member(name, kind=tarfile.CHRTYPE, devmajor=1, devminor=3)


def tar(*members, files=None):
    """Return an archive of ``files`` (name: content), followed by ``members``."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for info, data in (*(member(*entry) for entry in (files or {}).items()), *members):
            archive.addfile(info, io.BytesIO(data))
    return buffer.getvalue()


def compressed(program, data):
    return subprocess.run([program, "-c"], input=data, capture_output=True, check=True).stdout


def oci_files(layers, config=None, architecture="amd64"):
    """Return the files of an image layout. ``layers``: tar archives, compressed or not."""
    files = {}

    def blob(media_type, data):
        data = data if isinstance(data, bytes) else json.dumps(data).encode()
        digest = hashlib.sha256(data).hexdigest()
        files[f"blobs/sha256/{digest}"] = data
        return {
            "mediaType": f"application/vnd.oci.image.{media_type}",
            "digest": f"sha256:{digest}",
            "size": len(data),
        }

    zipped = [layer.startswith(b"\x1f\x8b") for layer in layers]
    plain = [
        gzip.decompress(layer) if is_gzip else layer for layer, is_gzip in zip(layers, zipped, strict=True)
    ]
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(data).hexdigest()}" for data in plain]}
    image = {"architecture": architecture, "os": "linux", "config": config or {}, "rootfs": rootfs}
    manifest = {
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "layers": [
            blob("layer.v1.tar" + "+gzip" * is_gzip, layer)
            for layer, is_gzip in zip(layers, zipped, strict=True)
        ],
        "config": blob("config.v1+json", image),
    }
    index = {"schemaVersion": 2, "manifests": [blob("manifest.v1+json", manifest)]}
    return {**files, "index.json": json.dumps(index), "oci-layout": '{"imageLayoutVersion": "1.0.0"}'}


def oci(layers, config=None, architecture="amd64"):
    return tar(files=oci_files(layers, config, architecture))


@contextmanager
def publisher():
    """Yield a function that runs gpg with the keys ``ours``, ``other`` and ``expired``."""
    with tempfile.TemporaryDirectory() as home:  # short enough for the agent's socket

        def gpg(*arguments, data=b""):
            argv = ["gpg", "--homedir", home, "--batch", "--passphrase", "", "--pinentry-mode", "loopback"]
            return subprocess.run([*argv, *arguments], input=data, capture_output=True, check=True).stdout

        try:
            for name, expiry in (("ours", "never"), ("other", "never"), ("expired", "30d")):
                gpg(PAST, "--quick-generate-key", name, "ed25519", "sign", expiry)
            yield gpg
        finally:
            subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=True)


def index_record(location, content, section="system", **fields):
    fields = {
        "Package": location.rpartition("/")[2].partition("_")[0],
        "Version": "1",
        "Type": "lxc",
        "Section": section,
        "Architecture": "amd64",
        "Location": location,
        "sha512sum": hashlib.sha512(content).hexdigest(),
        **fields,
        "Description": "A template\n for tests.",
    }
    return "".join(f"{name}: {value}\n" for name, value in fields.items() if value) + "\n"


def signed_index(gpg, text, key="ours"):
    """Return the two files of the index ``aplinfo.dat``."""
    signature = gpg(PAST, "--local-user", key, "--armor", "--detach-sign", data=text.encode())
    return {"aplinfo.dat.gz": gzip.compress(text.encode()), "aplinfo.dat.asc": signature}
