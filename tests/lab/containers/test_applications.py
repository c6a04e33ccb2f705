"""An application from an OCI image gets DNS and its variables, and its log outlives it."""

import json
from pathlib import Path

import pytest

from lab.cluster import wait_api
from lab.guests.debian_container import ensure_debian_template
from quorate.guests.lxc.run.output_log import DIRECTORY, MAX_BYTES
from tests.lab.containers.support_running_containers import Ct, prepare_node, upload_template
from tests.real.containers.support_templates import directory, member, oci, symlink, tar

IMAGE = "local:vztmpl/app.tar"
NIC = "name=eth0,bridge=vmbr0,ip=10.9.0.100/24"


@pytest.fixture(scope="module")
def node(laboratories):
    with laboratories.lab(nodes=1) as lab:
        wait_api(lab.nodes[0])
        prepare_node(lab.nodes[0])
        yield lab.nodes[0]


@pytest.fixture
def ct(node):
    ct = Ct(node, 100)
    yield ct
    ct.remove()


@pytest.fixture
def create(ct, tmp_path):
    def create(script, *options, files=None):
        layer = tar(
            *map(directory, ("dev", "proc", "sys")),
            member("bin/busybox", Path("/usr/bin/busybox").read_bytes(), mode=0o755),
            symlink("bin/sh", "busybox"),
            member("opt/bin/date", '#!/bin/sh\necho "$GREETING from $1"; exit 7\n', mode=0o755),
            files=files,
        )
        config = {
            "Cmd": ["sh", "-c", script],
            "Env": ["PATH=/opt/bin:/bin", "GREETING=it's $x"],
            "User": "7:7",
        }
        (tmp_path / "image").write_bytes(oci([layer], config))
        upload_template(ct.node, tmp_path / "image", IMAGE)
        ct.create(*options, template=IMAGE)

    return create


def final_log(ct):
    ct.wait(lambda: ct.leftovers() == [], "the container's exit")
    return ct.pct("log").stdout.splitlines()


def test_image_without_a_distribution_gets_dns_and_exec_gets_its_variables(ct, create):
    create("sleep 1000", "--net0", NIC, "--hostname", "app")
    ct.pct("set", "--nameserver", "192.0.2.53")
    ct.pct("start")
    assert "ostype: unmanaged" in ct.config()
    assert "nameserver 192.0.2.53" in ct.sh("cat /etc/resolv.conf")
    assert ct.sh("hostname -i") == "10.9.0.100"
    result = ct.pct("exec", "--", "date", "a b", check=False)  # also the name of an applet
    assert (result.returncode, result.stdout) == (7, "it's $x from a b\n")
    assert "missing: not found" in ct.refusal("exec", "missing")
    shell = ct.node.run(["pct", "enter", "100", "--keep-env", "0"], input='echo "$PATH $GREETING"')
    assert shell.stdout == "/opt/bin:/bin it's $x\n"
    ct.pct("stop")
    assert final_log(ct)[-1].endswith("init was killed by signal 9")


def test_output_and_status_outlive_an_alpine_application_that_keeps_its_run_directory(ct, create):
    files = {"etc/alpine-release": "3.20\n", "run/app/message": "\x1b[31mpassword is not set\x07"}
    create("cat /run/app/message > /dev/stderr; exit 3", files=files)
    ct.pct("start", check=False)  # it fails or warns, depending on how soon the program exits
    _, output, status = final_log(ct)
    assert output == "password is not set"
    assert status.endswith("init exited with status 3")
    last = ct.node.run(["pvesh", "get", "/nodes/n1/lxc/100/log", "--lines", "1", "--output-format", "json"])
    assert json.loads(last.stdout) == [status]
    ct.pct("destroy")
    assert ct.node.run(["ls", DIRECTORY]).stdout == ""


def test_log_is_private_and_limited_and_removed_once_the_container_is_gone(ct, create):
    create("for n in $(seq 3500); do printf '%1000s\\n' $n; done")
    ct.pct("start", check=False)
    *_, output, status = final_log(ct)
    assert (output.strip(), status.split(maxsplit=3)[3]) == ("3500", "init exited with status 0")
    ct.node.run(["pveupdate"])
    files = ct.node.run(["find", DIRECTORY, "-type", "f", "-printf", "%m %s\n"]).stdout.split()
    assert files[::2] == ["600", "600"]
    assert max(map(int, files[1::2])) <= MAX_BYTES
    ct.remove()
    ct.node.run(["pveupdate"])
    assert ct.node.run(["ls", DIRECTORY]).stdout == ""


@pytest.mark.long
def test_debian_without_ifupdown_gets_its_address_from_networkd(ct):
    upload_template(ct.node, ensure_debian_template(), "local:vztmpl/debian.tar.zst")
    create = "pct create 100 local:vztmpl/debian.tar.zst --rootfs local:0 --features nesting=1"
    ct.node.run(["sh", "-c", f"ulimit -v 1048576; {create}"], timeout=300)  # below the unpacker's own limit
    ct.node.run(["rm", "/var/lib/vz/images/100/subvol-100-disk-0.subvol/usr/sbin/ifup"])
    ct.pct("set", "--net0", NIC)
    ct.pct("start")
    ct.wait(lambda: "10.9.0.100/24" in ct.sh("ip address"), "its address")
