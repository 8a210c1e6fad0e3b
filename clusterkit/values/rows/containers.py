"""The schemas of lists, tuples, sets and maps, and of `Any`."""

from __future__ import annotations

from collections import deque
from json.encoder import encode_basestring as quoted
from typing import TYPE_CHECKING, Any, Final

from clusterkit.values.classes.subclasses import as_base
from clusterkit.values.mutable import is_mutable
from clusterkit.values.rows.flags import flags_of, without_flags
from clusterkit.values.rows.leaves import BOOL, INT, NONE, STR, Float
from clusterkit.values.rows.schema import (
    JSON_TYPES,
    Mismatch,
    Schema,
    WithParts,
    list_holder,
    shown,
    too_deep,
    types_read_as_is,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.values.rows.schema import ReadContext, Unknown

SEQUENCES: Final = (list, tuple, set, frozenset, deque)
"""The types that are accepted where a list is read."""

_USUAL: Final = 2**63
"""A number of a lesser size is finite and short, so it needs no check by its schema."""

_are_texts: Final = frozenset({str}).issuperset


class Items(Schema):
    """A list, set or tuple of any length. A set is sorted by the JSON of its items."""

    def __init__(self, cls: type, item: Schema) -> None:
        self.name = cls.__name__
        self.types = (cls,)
        self.json_types = (list,)
        self._cls: Any = cls
        self._item = item
        self._is_set = cls in (set, frozenset)
        self._is_mutable = is_mutable(cls)
        self._as_is: frozenset[type] = frozenset()

    def finish(self) -> None:
        self._as_is = types_read_as_is(self._item)

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        if type(value) is not self._cls:
            raise self.mismatch(value)
        if levels < 1:
            raise too_deep()
        listed = None
        if type(unknown) is WithParts:
            if self._is_mutable:
                unknown.parts.append(value)
            else:
                listed = len(unknown.parts)
        if str in self._as_is and _are_texts(map(type, value)):
            items = map(quoted, value)
            return f"[{','.join(sorted(items) if self._is_set else items)}]"
        levels -= 1
        write = self._item.write
        texts: list[str] = []
        try:
            for item in value:
                texts.append(write(item, levels, unknown))  # noqa: PERF401 - for the path
        except Mismatch as mismatch:
            mismatch.inside("{…}" if self._is_set else f"[{len(texts)}]")
            raise
        if listed is not None:
            list_holder(value, unknown, listed)
        if self._is_set:
            texts.sort()
        return f"[{','.join(texts)}]"

    def read(self, plain: Any, context: ReadContext) -> Any:
        if not isinstance(plain, SEQUENCES):
            raise self.mismatch(plain)
        if self._as_is and self._as_is.issuperset(map(type, plain)):
            return self._cls(plain)
        read = self._item.read
        items: list[Any] = []
        try:
            for item in plain:
                items.append(read(item, context))  # noqa: PERF401 - for the path
        except Mismatch as mismatch:
            mismatch.inside(f"[{len(items)}]")
            raise
        return items if self._cls is list else self._cls(items)


class Deque(Items):
    """A `deque`. One with a `maxlen` is an object of that and its `items`."""

    def __init__(self, item: Schema) -> None:
        super().__init__(deque, item)
        self.json_types = (list, dict)

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        text = super().write(value, levels, unknown)
        limit = value.maxlen
        return text if limit is None else f'{{"maxlen":{limit},"items":{text}}}'

    def read(self, plain: Any, context: ReadContext) -> Any:
        limit = getattr(plain, "maxlen", None)
        if type(plain) is dict and plain.keys() == {"maxlen", "items"}:
            plain, limit = plain["items"], plain["maxlen"]
        return deque(super().read(plain, context), limit)


class FixedTuple(Schema):
    """A tuple with a type for each place."""

    def __init__(self, *items: Schema) -> None:
        self.name = f"tuple of {len(items)}"
        self.types = (tuple,)
        self.json_types = (list,)
        self._items = items

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        if type(value) is not tuple or len(value) != len(self._items):
            raise self.mismatch(value)
        if levels < 1:
            raise too_deep()
        listed = len(unknown.parts) if type(unknown) is WithParts else None
        texts: list[str] = []
        try:
            for schema, item in zip(self._items, value, strict=True):
                texts.append(schema.write(item, levels - 1, unknown))
        except Mismatch as mismatch:
            mismatch.inside(f"[{len(texts)}]")
            raise
        if listed is not None:
            list_holder(value, unknown, listed)
        return f"[{','.join(texts)}]"

    def read(self, plain: Any, context: ReadContext) -> Any:
        if not isinstance(plain, list | tuple) or len(plain) != len(self._items):
            raise self.mismatch(plain)
        items: list[Any] = []
        try:
            for schema, item in zip(self._items, plain, strict=True):
                items.append(schema.read(item, context))
        except Mismatch as mismatch:
            mismatch.inside(f"[{len(items)}]")
            raise
        return tuple(items)

    def mismatch(self, value: Any) -> Mismatch:
        if type(value) in (list, tuple):
            given = f"{type(value).__name__} of {len(value)}"
            return Mismatch(f"{given} where {self.name} is declared")
        return super().mismatch(value)


class Map(Schema):
    """A `dict`, in its order.

    It is an object if its keys are written as text or are integers, and otherwise a
    list of pairs.
    """

    def __init__(self, cls: type[dict[Any, Any]], key: Schema, item: Schema) -> None:
        self.name = cls.__name__
        self.types = (cls,)
        self.json_types = (dict,)
        self._cls = cls
        self._key = STR if isinstance(key, _Anything) else key
        self._item = item
        self._has_numbers = self._has_pairs = False
        self._as_is: frozenset[type] = frozenset()

    def finish(self) -> None:
        key = self._key.resolved()
        key.finish()
        self._has_numbers = key.json_types == (int,)
        self._has_pairs = key.json_types not in ((str,), (int,))
        self.json_types = (list,) if self._has_pairs else (dict,)
        if key is STR and self._cls is dict:
            self._as_is = types_read_as_is(self._item)

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:  # noqa: C901 - a call for each item is slow
        if type(value) is not self._cls:
            raise self.mismatch(value)
        if levels < 1:
            raise too_deep()
        if type(unknown) is WithParts:
            unknown.parts.append(value)
        levels -= 1
        write_key, write = self._key.write, self._item.write
        texts, as_is = [], self._as_is
        for key, item in value.items():
            if type(key) is str and (cls := type(item)) in as_is:
                if cls is str:
                    texts.append(f"{quoted(key)}:{quoted(item)}")
                    continue
                if (cls is int or cls is float) and -_USUAL < item < _USUAL:
                    texts.append(f"{quoted(key)}:{item!r}")
                    continue
            try:
                label = write_key(key, levels, unknown)
            except Mismatch as mismatch:
                mismatch.inside(f" at the key {shown(key)}")
                raise
            try:
                text = write(item, levels, unknown)
            except Mismatch as mismatch:
                mismatch.inside(f"[{shown(key)}]")
                raise
            if self._has_pairs:
                texts.append(f"[{label},{text}]")
            else:
                texts.append(
                    f'"{label}":{text}' if self._has_numbers else f"{label}:{text}"
                )
        joined = ",".join(texts)
        return f"[{joined}]" if self._has_pairs else f"{{{joined}}}"

    def read(self, plain: Any, context: ReadContext) -> Any:
        if (
            self._as_is
            and type(plain) is dict
            and self._as_is.issuperset(map(type, plain.values()))
            and _are_texts(map(type, plain))
        ):
            return self._cls(plain)
        value = self._cls()
        for name, item in self._pairs(plain):
            key = str(name) if context.has_flags and flags_of(name) else name
            try:
                is_number = self._has_numbers and type(key) is str
                found = self._key.read(_number(key) if is_number else key, context)
                if found in value:
                    raise Mismatch("the key is there twice")  # noqa: TRY301 - for its path
                value[found] = self._item.read(item, context)
            except Mismatch as mismatch:
                mismatch.inside(f"[{shown(key)}]")
                raise
        return value

    def _pairs(self, plain: Any) -> Iterable[Any]:
        if isinstance(plain, dict):
            return plain.items()
        is_list = self._has_pairs and type(plain) is list
        if is_list and all(type(pair) is list and len(pair) == 2 for pair in plain):
            return list(plain)
        raise self.mismatch(plain)


def _number(text: str) -> int | str:
    try:
        return int(text)
    except ValueError:
        return text  # the schema of the key names the problem


class _FlaggedName(Schema):
    def __init__(self) -> None:
        self.name = "str"
        self.types = self.json_types = (str,)

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        flags = flags_of(value)
        return STR.write(str(value) if flags else value, levels, unknown) + flags

    def read(self, plain: Any, context: ReadContext) -> Any:
        return plain


class _Anything(Schema):
    """`Any`. No annotation says which type to restore, so it takes only JSON's types."""

    def __init__(self, key: Schema) -> None:
        self.name = "Any"
        self.types = self.json_types = JSON_TYPES
        self.as_is = tuple(t for t in JSON_TYPES if t not in (list, dict))
        schemas = (
            NONE,
            BOOL,
            INT,
            Float(taken=[str]),
            STR,
            Items(list, self),
            Map(dict, key, self),
        )
        self._by_type = {schema.types[0]: schema for schema in schemas}
        self._by_type[dict].finish()

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        known = self._by_type
        schema = known.get(type(value)) or known.get(type(as_base(value)))
        if schema is None:
            raise Mismatch(
                f"{type(value).__name__} where Any is declared, which takes only the "
                "types of JSON; declare the type"
            )
        return schema.write(value, levels, unknown)

    def read(self, plain: Any, context: ReadContext) -> Any:
        return without_flags(plain) if context.has_flags else plain


ANY: Final = _Anything(STR)

FLAGGED_NAME: Final = _FlaggedName()
AS_STORED: Final = _Anything(FLAGGED_NAME)
"""Writes plain data with its flags."""
