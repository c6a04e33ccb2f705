"""The cleanup of a fresh machine, run inside a node."""

import inspect

from lab.roots.fresh_machine import remove_tree
from lab.storage.btrfs import mount_btrfs

PREPARE = (
    "mkdir tree; touch tree/base other; ln -s ../other tree/link; chattr +i tree/base other; ! rm tree/base"
)


def test_immutable_files_are_removed_but_links_are_not_followed(new_lab):
    (node,) = new_lab(nodes=1, daemons=False).nodes
    mount_btrfs(node, "/mnt/disk")
    node.run(["sh", "-ec", f"cd /mnt/disk; {PREPARE}"])
    imports = "import shutil, subprocess; from pathlib import Path"
    node.python(f"{imports}\n{inspect.getsource(remove_tree)}\nremove_tree(Path('/mnt/disk/tree'))")
    assert node.run(["sh", "-c", "cd /mnt/disk; rm other; ls"]).stdout == "other\n"
