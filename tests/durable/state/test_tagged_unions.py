"""Tagged dataclasses in the shapes of Pydantic AI's messages come back as they were."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal
from uuid import UUID

import pytest
from pydantic import SecretStr

from clusterkit.errors import ConfigError, DecodeError, EncodeError
from clusterkit.values.rows.builder import schema_of
from clusterkit.values.rows.secrets import secret_paths
from tests.durable.state.rows import (
    Shop,
    assert_comes_back,
    codec_of,
    loaded,
    plain,
    saved,
)


@dataclass
class Binary:
    data: bytes
    kind: Literal["binary"] = "binary"


class Image(Binary):
    pass


@dataclass
class Signed(Binary):
    key: SecretStr | None = None


Content = str | Binary | Mapping[str, "Content"] | Sequence["Content"] | Any


@dataclass
class Result:
    content: Content
    tool: Literal["search", "load"] | None = None
    part: Literal["result"] = "result"

    def __post_init__(self):
        self.hints = None


@dataclass
class SearchResult(Result):
    content: list[UUID]
    tool: Literal["search"] = "search"


@dataclass
class File:
    content: Binary
    part: Literal["file"] = "file"


@dataclass
class Message:
    parts: Sequence[SearchResult | Result | File] = field(default_factory=list)


@pytest.mark.parametrize(
    "part",
    [
        SearchResult([UUID(int=1)]),
        Result([str(UUID(int=1))], "search"),
        Result({"kind": "binary", "data": "AA=="}),
        Result({"a": [Binary(b"\0"), Image(b"\1"), 1, 1.5, True, None]}),
        File(Binary(b"\0")),
        File(Image(b"\0")),
        File(Signed(b"\0", key=SecretStr("k"))),
    ],
)
def test_a_part_keeps_its_class(part):
    (back,) = assert_comes_back(Message, Message([part])).parts
    assert vars(back) == vars(part)


@dataclass(init=False)
class Usage:
    tokens: int = 0

    def __init__(self, **counts):
        vars(self).update(counts)

    @classmethod
    def __get_pydantic_core_schema__(cls, source, handler):
        return handler(source)


def test_a_class_that_keeps_any_keyword_comes_back():
    back = assert_comes_back(Usage, Usage(searches=2))
    assert (back.tokens, back.searches) == (0, 2)


def test_a_row_names_a_class_only_where_the_tag_cannot_tell():
    assert plain(saved(list[Binary], [Binary(b""), Image(b"")])) == [
        {"data": "", "kind": "binary"},
        {"$class": "Image", "data": "", "kind": "binary"},
    ]


def test_what_would_load_as_another_value_is_refused():
    with pytest.raises(EncodeError, match="would load as a class"):
        saved(Result, Result({"$class": "Image"}))
    with pytest.raises(DecodeError, match="0 subclasses of Binary are named 'File'"):
        loaded(File, {"content": {"$class": "File"}})
    with pytest.raises(ConfigError, match="look alike"):
        codec_of(UUID | Any)


def test_the_secret_of_a_subclass_is_found():
    row = saved(Message, Message([File(Signed(b"", key=SecretStr("k")))]))
    paths = secret_paths(schema_of(Message, Shop), plain(row))
    assert list(paths) == [("parts", 0, "content", "key")]
