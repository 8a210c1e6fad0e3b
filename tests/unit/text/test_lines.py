"""Text in the forms in which people save and type it."""

from __future__ import annotations

import pytest

from clusterkit.text.lines import MOST_NAMED, LineReader, lines_of, listed

SAVED = "# Größe\nname\n\nlast €"


def texts(lines):
    return [line.text for line in lines]


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"], ids=["unix", "windows", "mac"])
@pytest.mark.parametrize(
    "encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"]
)
def test_the_form_of_a_text_makes_no_difference(encoding, end):
    mark = "\ufeff" if encoding[-3:] in {"-le", "-be"} else ""
    data = (mark + SAVED.replace("\n", end)).encode(encoding)
    assert texts(lines_of(data)) == SAVED.split("\n")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_lines_are_the_same_if_bytes_arrive_one_by_one(encoding):
    data = "Größe\r\n\r\nb\rc\n\nd".encode(encoding)
    reader, found = LineReader(), []
    for number in range(len(data)):
        found += reader.feed(data[number : number + 1])
    assert texts(found) == ["Größe", "", "b", "c", ""]
    assert found + reader.end() == lines_of(data)


def test_a_line_is_complete_as_soon_as_its_end_arrives():
    reader = LineReader()
    assert texts(reader.feed(b"ping\r")) == ["ping"]
    assert texts(reader.feed(b"\nnodes\n")) == ["nodes"]
    assert texts(reader.feed(b"\n")) == [""]
    assert not reader.end()


def test_marks_of_joined_files_are_dropped():
    data = "one\n".encode("utf-8-sig") + "two\n".encode("utf-8-sig")
    assert texts(lines_of(data)) == ["one", "two"]


@pytest.mark.parametrize(
    "line",
    [
        "Größe".encode("latin-1"),
        "“x”".encode("cp1252"),
        "name".encode("utf-16-le"),
        b"\xed\xa0\x80",
        b"half \xc3",
    ],
    ids=["latin", "windows", "without a mark", "half a character", "cut"],
)
def test_only_a_line_in_another_encoding_is_marked(line):
    found = lines_of(b"one\n" + line + b"\nthree")
    assert [bool(line.is_text) for line in found] == [True, False, True]
    assert [line.number for line in found] == [1, 2, 3]


def test_a_cut_utf_16_file_has_a_bad_last_line():
    found = lines_of("one\ntwo".encode("utf-16")[:-1])
    assert [line.is_text for line in found] == [True, False]


@pytest.mark.parametrize("separator", ["\v", "\x85", "\u2028", "\u2029"])
def test_separators_end_lines_if_a_text_has_no_other_line_ends(separator):
    found = lines_of(f"\n# one{separator}two{separator}\n".encode())
    assert found == [(1, ""), (2, "# one"), (3, "two"), (4, "")]
    assert len(lines_of(f"# one{separator}two\nthree".encode())) == 2


def test_mistakes_are_listed_up_to_a_limit():
    assert listed(["a", "b"]) == "a; b"
    assert listed(["a"] * (MOST_NAMED + 5)).endswith("; a; and 5 more")
