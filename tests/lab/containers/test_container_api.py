"""A container's volumes, snapshots, clones and migration, through the API of two nodes."""

import pytest

from lab.storage.btrfs import mount_btrfs
from tests.lab.cluster.support_pvecm import Api
from tests.lab.containers.support_running_containers import Ct, prepare_node

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

CT = "/nodes/n1/lxc/100"
CLONE = "/nodes/n1/lxc/101"


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(nodes=2, token=None) as lab:
        for node in lab.nodes:
            prepare_node(node)
        mount_btrfs(lab.nodes[0], "/srv/tree")
        lab.nodes[0].run(["pvesm", "add", "btrfs", "tree", "--path", "/srv/tree", "--nodes", "n1"])
        yield lab


def test_container_is_resized_moved_snapshotted_cloned_and_migrated(lab):
    n1, n2 = lab.nodes
    api = Api(n2, n2)

    def done(answer):
        assert answer.status == 200, answer.reason
        status = api.wait_task("n1", answer.data)["exitstatus"]
        assert status.startswith(("OK", "WARNINGS")), status

    def size_kib():
        return int(ct.sh("df -Pk / | tail -n 1").split()[1])

    ct = Ct(n1, 100).create()
    done(api.call("POST", f"{CT}/status/start"))
    before = size_kib()
    ct.sh("echo first > /root/file")
    done(api.call("POST", f"{CT}/status/shutdown"))
    # Growing a mounted ext4 needs CAP_SYS_RESOURCE, which nodes in namespaces may lack
    done(api.call("PUT", f"{CT}/resize", {"disk": "rootfs", "size": "+100M"}))
    done(api.call("POST", f"{CT}/status/start"))
    assert size_kib() > before + 80_000
    done(api.call("POST", f"{CT}/status/shutdown"))

    assert not api.call("GET", f"{CT}/feature", {"feature": "snapshot"}).data["hasFeature"]
    done(api.call("POST", f"{CT}/move_volume", {"volume": "rootfs", "storage": "tree", "delete": 1}))
    assert api.call("GET", f"{CT}/feature", {"feature": "snapshot"}).data["hasFeature"]
    done(api.call("POST", f"{CT}/snapshot", {"snapname": "first"}))
    api.call("PUT", f"{CT}/snapshot/first/config", {"description": "before the change"})
    assert "before the change" in api.call("GET", f"{CT}/snapshot/first/config").data["description"]
    done(api.call("POST", f"{CT}/status/start"))
    ct.sh("echo second > /root/file")
    done(api.call("POST", f"{CT}/snapshot/first/rollback", {"start": 1}))
    assert ct.sh("cat /root/file") == "first"

    done(api.call("POST", f"{CT}/clone", {"newid": 101, "snapname": "first", "storage": "local", "full": 1}))
    done(api.call("DELETE", f"{CT}/snapshot/first"))
    assert "[first]" not in ct.config()
    assert api.call("GET", f"{CLONE}/migrate").data["allowed-nodes"] == ["n2"]
    done(api.call("POST", f"{CLONE}/migrate", {"target": "n2"}))
    clone = Ct(n2, 101)
    clone.pct("start")
    assert clone.sh("cat /root/file") == "first"
    clone.pct("stop")

    done(api.call("POST", f"{CT}/status/stop"))
    assert api.call("POST", f"{CT}/template").status == 200
    ct.wait(lambda: "template: 1" in ct.config() and "base-100-" in ct.config(), "the template")
    done(api.call("DELETE", CT))
    assert "-100-" not in n1.run(["pvesm", "list", "tree"]).stdout
