"""The files of resource mappings: as people save them, edited in place, and after node changes."""

import pytest

from quorate.cluster.removal import node_references
from quorate.config.lines import decode
from quorate.config.mappings import Entry, Kind, MappingError, MappingFile

TEXT = """gpu
\tdescription Tesla, rack 2
\tmap id=10de:1eb8,iommugroup=14,node=n1,path=0000:3b:00
\tmap id=10de:1eb8,node=n2,path=0000:af:00.0,subsystem-id=10de:12a2
\tmdev 1

nic
\tmap id=8086:1521,node=n1,path=0000:02:00.0
"""
VARIANTS = {
    "CRLF and BOM": ("\ufeff" + TEXT.replace("\n", "\r\n")).encode(),
    "UTF-16": TEXT.encode("utf-16"),
    "spaces": TEXT.replace("\t", "    ").replace("\n", " \n").encode(),
    "no indentation": TEXT.replace("\t", "").encode(),
    "indented as a whole": "".join(f"  {line}\n" for line in TEXT.splitlines()).encode(),
    "no empty line or final newline": TEXT.replace("\n\n", "\n").rstrip().encode(),
    "comments": TEXT.replace("nic\n", "# Intel\nnic  # i350\n\t# spare\n").encode(),
    "bare switch": TEXT.replace("mdev 1", "mdev").encode(),
    "as lspci prints": TEXT.replace("0000:", "").replace("1eb8", "1EB8").replace(",path", ", path").encode(),
    "colons": TEXT.replace("map ", "Map: ").encode(),
}


@pytest.mark.parametrize("content", [TEXT.encode(), *VARIANTS.values()], ids=["plain", *VARIANTS])
def test_file_means_the_same_however_it_was_saved(content):
    file = MappingFile(Kind.PCI, decode(content))
    gpu, nic = file.mappings().values()
    assert (file.warnings, gpu.problems, nic.problems) == ([], (), ())
    assert gpu.options == {"description": "Tesla, rack 2", "mdev": True}
    assert gpu.on("n1") == [Entry(node="n1", path="0000:3b:00", id="10de:1eb8", iommu_group=14)]
    assert (nic.name, len(gpu.entries), len(nic.entries)) == ("nic", 2, 1)
    assert file.to_text() == decode(content)


def test_invalid_line_is_named_and_leaves_the_others_usable():
    text = "\tmap node=n1\n\nkey\n\tmap node=n1,id=1050:0407,pth=1-2\n"
    text += "\tmap node=n2,id=1050:0407\n\tmap node=n2,id=1050:0406\n"
    file = MappingFile(Kind.USB, text)
    assert "mapping/usb.cfg line 1" in file.warnings[0]
    assert [entry.id for entry in file.get("key").entries] == ["1050:0407"]
    with pytest.raises(MappingError, match=r"no entry for node 'n1'.*line 4.*pth.*line 6.*second entry"):
        file.get("key").require_on("n1")


def test_edit_keeps_comments_unknown_keys_and_line_ends():
    file = MappingFile(Kind.DIRECTORY, "# NAS\r\nmedia\r\n  owner bob\r\n  map node=n1,path=/a\r\n")
    file.update("media", ["node=n1,path=/a", "node=n2,path=/b c"], {})
    file.add("home", ["node=n1,path=/home"], {"description": "Homes"})
    assert file.to_text().split("\r\n") == [
        *("# NAS", "media", "  owner bob", "  map node=n1,path=/a", "\tmap node=n2,path=/b c", ""),
        *("home", "\tdescription Homes", "\tmap node=n1,path=/home", "", ""),
    ]


@pytest.mark.parametrize("kind", Kind)
def test_entries_follow_the_rename_and_removal_of_their_node(kind):
    assert kind.file in node_references.FILES
    others = "n1\n\tdescription node=n1\n\tmap node=n10,path=/n1\n"
    text = f"{others}\tmap path=/node=n1, node=n1\r\n"
    assert node_references.rename(kind.file, text, "n1", "db") == f"{others}\tmap path=/node=n1, node=db\r\n"
    assert node_references.clean(kind.file, text, "n1") == others
