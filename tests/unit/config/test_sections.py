"""Section files: what is read, what is told, and what a change leaves alone."""

import pytest
from hypothesis import given, strategies as st

from quorate.access import domains
from quorate.config import storage
from quorate.config.availability import ha
from quorate.config.sections import TYPES as TYPES_OF_SECTIONS, SectionFile, SectionType, check_sections
from quorate.schema import Boolean, Integer, String

TEXT = """\
# ours

dir: one
\tpath /a
        # why it is off
\tdisable
\tstrange\t thing 7 \t
odd line

unknown: two
\tx
"""


def test_reading():
    file = SectionFile(TEXT)
    assert [(section.type, section.name) for section in file] == [("dir", "one"), ("unknown", "two")]
    assert dict(file["one"].values) == {"path": "/a", "disable": "", "strange": "thing 7"}
    assert file.warnings == [(8, "line 8 (section 'one') - ignore config line: odd line")]
    assert "two" in file
    with pytest.raises(KeyError):
        file["three"]


def test_a_change_touches_its_line_alone():
    file = SectionFile(TEXT)
    file["one"].values["strange"] = "8"
    assert file.to_text() == TEXT.replace("thing 7", "8")
    file = SectionFile(TEXT)
    del file["one"].values["disable"]
    file["two"].values["y"] = "1"
    assert file.to_text() == TEXT.replace("\tdisable\n", "") + "\ty 1\n"
    file = SectionFile(TEXT)
    file["one"].values["disable"] = "0"
    assert file.to_text() == TEXT.replace("\tdisable\n", "\tdisable 0\n")


def test_sections_come_and_go():
    file = SectionFile(TEXT)
    file.add("dir", "three", {"path": "/c", "shared": ""})
    assert file.to_text() == TEXT + "\ndir: three\n\tpath /c\n\tshared\n\n"
    file.remove("three")
    file.remove("one")
    assert file.to_text() == "# ours\n\nunknown: two\n\tx\n\n"
    with pytest.raises(ValueError, match="can't be a new section 'dir: two'"):
        file.add("dir", "two", {})
    with pytest.raises(KeyError):
        file.remove("one")
    empty = SectionFile("")
    empty.add("dir", "first", {"path": "/x"})
    assert empty.to_text() == "dir: first\n\tpath /x\n\n"


def test_files_of_windows_stay_so():
    text = "\ufeff" + TEXT.replace("\n", "\r\n")
    file = SectionFile(text)
    assert dict(file["one"].values) == dict(SectionFile(TEXT)["one"].values)
    file["one"].values["new"] = "1"
    file.add("dir", "three", {})
    end = "\tnew 1\r\nodd line\r\n"
    assert file.to_text() == text.replace("odd line\r\n", end) + "\r\ndir: three\r\n\r\n"


BY_HAND = """\
  dir: one  # the first
\tpath /a
NFS: two
\tnodes n1
\tpath: /x
other: thing
\tshared

dir: three
\tpath /c
"""


def test_sections_without_an_empty_line_between_them():
    file = SectionFile(BY_HAND)
    found = {(section.type, section.name): dict(section.values) for section in file}
    assert found == {
        ("dir", "one"): {"path": "/a"},
        ("nfs", "two"): {"nodes": "n1", "path:": "/x", "shared": ""},
        ("dir", "three"): {"path": "/c"},
    }
    assert file.warnings == [(6, "line 6 (section 'two') - ignore config line: other: thing")]
    file.remove("two")  # and what follows stays apart from what stands in front
    assert file.to_text() == "  dir: one  # the first\n\tpath /a\n\ndir: three\n\tpath /c\n"
    file = SectionFile(BY_HAND)
    file.remove("one")
    assert file.to_text() == BY_HAND.partition("/a\n")[2]


def test_a_whole_file_that_was_pasted_with_blanks_in_front():
    text = "dir: one\n  path /a\nnfs: two\n  nodes n1\n"
    meant = [(section.name, dict(section.values)) for section in SectionFile(text)]
    pasted = "".join(f"    {line}\n" for line in text.splitlines())
    assert [(section.name, dict(section.values)) for section in SectionFile(pasted)] == meant
    assert len(meant) == 2


def test_all_types_begin_a_section():
    known = {*storage._TYPES, *domains.BUILTIN, *ha._RULES, *ha._GUEST_TYPES.values(), "local", "vzdump"}
    assert known <= TYPES_OF_SECTIONS


@pytest.mark.parametrize("value", ["a\nb", "a\rb", " a", "a "])
def test_a_value_that_would_be_read_as_something_else(value):
    file = SectionFile(TEXT)
    with pytest.raises(ValueError, match="can't have the value"):
        file["one"].values["path"] = value
    assert file.to_text() == TEXT


@given(st.text(st.sampled_from("a:#\t \n\r\x0c\u2028\ufeff"), max_size=60))
def test_any_text_survives(text):
    file = SectionFile(text)
    assert file.to_text() == text
    for section in list(file):
        section.values["new"] = "1"
        assert SectionFile(file.to_text())[section.name].values["new"] == "1"


_LINES = [
    "dir: a1",
    "nfs: b1",
    "  dir: c1",
    "other: d1",
    "\tnodes n1",
    "nodes: n2",
    "\t# y",
    "",
    " \t",
    "odd",
]


@given(
    st.lists(st.tuples(st.sampled_from(_LINES), st.sampled_from(["\n", "\r\n"])), max_size=12),
    st.sampled_from(["a1", "b1", "c1", "d1"]),
)
def test_sections_come_and_go_without_the_others_noticing(lines, name):
    def content(file):
        return [(section.type, section.name, dict(section.values)) for section in file]

    file = SectionFile("".join(line + end for line, end in lines))
    before = [section for section in content(file) if section[1] != name]
    if name in file:
        file.remove(name)
    file.add("dir", "new", {"nodes": "n9"})
    assert content(SectionFile(file.to_text())) == [*before, ("dir", "new", {"nodes": "n9"})]


TYPES = {
    "job": SectionType(
        {
            "target": String(),
            "rate": Integer(minimum=1, optional=True),
            "disable": Boolean(optional=True),
            "nodes": String(format="pve-node-list", optional=True),
        }
    )
}


def test_values_are_converted_and_mistakes_told_in_the_order_of_lines():
    text = """\
JOB: a
\ttarget x
\tdisable Off
\tnodes n1; n2,n3 n4
\trate 0
\trate 7
\tfoo 1

job: b
\trate 5

other: c
\tx 1

job: d!
\ttarget x
"""
    found, warnings = check_sections(
        SectionFile(text), TYPES, lambda name: "bad name" if "!" in name else None
    )
    assert {name: section.values for name, section in found.items()} == {
        "a": {"target": "x", "disable": False, "nodes": ["n1", "n2", "n3", "n4"]}
    }
    assert [text for _, text in sorted(warnings)] == [
        "line 5 (section 'a') - unable to parse value of 'rate': value must have a minimum value of 1",
        "line 6 (section 'a') - unable to parse value of 'rate': duplicate attribute",
        "line 7 (section 'a') - unable to parse value of 'foo': unknown property type",
        "line 10 (skip section 'b'): missing value for required option 'target'",
        "line 12 (skip section 'c'): unsupported type 'other'",
        "line 15 (skip section 'd!'): bad name",
    ]
