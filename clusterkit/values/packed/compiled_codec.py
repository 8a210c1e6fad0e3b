"""`CompiledCodec`, and the compiled codecs of leaves, containers and scalars.

A *leaf* is a value that msgpack has itself and that has no parts, such as a number or text.
A compiled codec takes only exact types, so whatever it takes `fits` its annotation. For any
other value it raises `CodecMiss`, or whichever error comes first.

Unpacking gets an extension value as `slice(code, data)`. msgpack makes that without
calling Python code, and no other value has this type.
"""

from __future__ import annotations

from enum import Enum
from functools import partial
from itertools import permutations
from math import inf
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgpack

from clusterkit.shortcuts import is_on
from clusterkit.values.packed import extensions as ext
from clusterkit.values.packed.compiled_instances import name_in
from clusterkit.values.packed.native_validation import HAS_ORMSGPACK, pack_plain

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from typing import TypeAlias

    Pack: TypeAlias = Callable[[Any], bytes]

MAX_ITEMS: Final = 32
"""Most items of a container without extension values. `Codec` checks a longer one faster,
in native code, and also such containers inside each other. But after unpacking it checks
in Python, so a received list of leaves takes the shortcut at any length."""

extension: Final = partial(tuple.__new__, msgpack.ExtType)
"""Makes an `ExtType` of `(code, data)`, without its checks."""


class CodecMiss(Exception):
    """An annotation has no compiled codec, or a value does not match its codec."""


class CompiledCodec(NamedTuple):
    """Packs and unpacks the values of one annotation.

    Attributes:
        pack: Takes a value and a packer, and returns what msgpack packs without a hook.
        unpack: Takes what `unpack_parts` has made of that, and returns the value.
        tags: The types of its values, each with the `_tag_of` its received form.
        levels: The greatest depth of a value. Each extension value counts.
        is_plain: Whether no value holds an extension value.
        leaves: The types of its values, if all are leaves; the usual type is first.
        items: The same for the items, if its values are lists or maps.
        keys: The types of the keys, if they are maps.
        shape: Where its values have rows (`rows.py`); None if they have none.
        for_lists: `pack` and `unpack` for a list of its values, which save a call for each.
    """

    pack: Callable[[Any, Pack], Any]
    unpack: Callable[[Any], Any]
    tags: dict[type, object]
    levels: int = 0
    is_plain: bool = False
    leaves: tuple[type, ...] = ()
    items: tuple[type, ...] = ()
    keys: tuple[type, ...] = ()
    shape: list[Any] | None = None
    for_lists: tuple[Callable[[Any, Pack], Any], Callable[[Any], Any]] | None = None


def _map_of(pairs: Iterable[tuple[Any, Any]]) -> dict[Any, Any]:
    # A repeated key would hide a value, which may be undecodable.
    pairs = [*pairs]
    found = dict(pairs)
    if len(found) < len(pairs):
        raise CodecMiss
    return found


def _no_extension(*_: object) -> None:
    raise CodecMiss


unpack_parts: Final = partial(
    msgpack.unpackb, strict_map_key=False, ext_hook=slice, object_pairs_hook=_map_of
)
"""Unpacks a value, but not the extension values in it."""


def unpack_plain(data: bytes) -> Any:
    """Unpack a value that has no extension values; it is faster for maps."""
    return msgpack.unpackb(data, strict_map_key=False, ext_hook=_no_extension)


def _data_of(value: Any, code: int) -> Any:
    if type(value) is not slice or value.start != code:
        raise CodecMiss
    return value.stop


def _tag_of(value: Any) -> object:
    """Return the name of an instance's class, another extension's code, or else the type."""
    if type(value) is not slice:
        return type(value)
    return name_in(value.stop) if value.start == ext.INSTANCE else value.start


def of_leaves(*types: type) -> CompiledCodec:
    """Return the codec for leaves of these types."""
    allowed = frozenset(types)

    def check(value: Any, _: object = None) -> Any:
        if type(value) not in allowed:
            raise CodecMiss
        return value

    tags: dict[type, object] = {t: t for t in types}
    return CompiledCodec(check, check, tags, is_plain=True, leaves=types)


def of_literal(values: Sequence[Any]) -> CompiledCodec:
    """Return the codec for a `Literal` whose values are leaves."""
    allowed = {(type(value), value) for value in values}

    def check(value: Any, _: object = None) -> Any:
        if (type(value), value) not in allowed:
            raise CodecMiss
        return value

    return CompiledCodec(check, check, {t: t for t, _ in allowed}, is_plain=True)


def _overlaps(one: type, other: type) -> bool:
    # Lenient validation may make a member of a `StrEnum` of plain text.
    return one is other or (issubclass(one, Enum) and issubclass(one, other))


def of_union(members: Sequence[CompiledCodec]) -> CompiledCodec:
    """Return the codec for a union, whose types must differ.

    A member with rows must be the only one that is no leaf.
    """
    leaves = [kind for member in members for kind in member.leaves]
    others = [member for member in members if not member.leaves]
    if not others:
        return of_leaves(*leaves)
    kinds = [kind for member in members for kind in member.tags]
    if any(_overlaps(one, other) for one, other in permutations(kinds, 2)):
        raise CodecMiss
    allowed = frozenset(leaves)
    packs = {kind: each.pack for each in others for kind in each.tags}
    unpacks = {tag: each.unpack for each in others for tag in each.tags.values()}
    only = others[0].unpack if len(others) == 1 else None

    def pack(value: Any, packer: Pack) -> Any:
        return value if type(value) in allowed else packs[type(value)](value, packer)

    def unpack(value: Any) -> Any:
        if type(value) in allowed:
            return value
        return (only or unpacks[_tag_of(value)])(value)

    tags = {kind: tag for each in members for kind, tag in each.tags.items()}
    levels = max(each.levels for each in others)
    is_plain = all(each.is_plain for each in others)
    return CompiledCodec(pack, unpack, tags, levels, is_plain, shape=others[0].shape)


def _most_items(item: CompiledCodec) -> float:
    if item.is_plain and item.levels:
        raise CodecMiss
    return MAX_ITEMS if item.is_plain else inf


def _around(item: CompiledCodec, cls: type, pack: Any, unpack: Any) -> CompiledCodec:
    """Return the codec for a list or map of such items."""
    codec = CompiledCodec(pack, unpack, {cls: cls}, item.levels + 1, item.is_plain)
    return codec._replace(items=item.leaves, shape=item.shape and [item.shape])


def of_list(item: CompiledCodec) -> CompiledCodec:
    """Return the codec for a list."""
    if item.for_lists is not None:
        return _around(item, list, *item.for_lists)
    most, pack_item, unpack_item = _most_items(item), item.pack, item.unpack
    leaves = frozenset(item.leaves)

    def pack(value: Any, packer: Pack) -> Any:
        if type(value) is not list or len(value) > most:
            raise CodecMiss
        if leaves and leaves.issuperset(map(type, value)):
            return value
        return [pack_item(each, packer) for each in value]

    def unpack(value: Any) -> Any:
        if type(value) is not list:
            raise CodecMiss
        if leaves and leaves.issuperset(map(type, value)):
            return value
        if len(value) > most:
            raise CodecMiss
        return [unpack_item(each) for each in value]

    return _around(item, list, pack, unpack)


def of_dict(keys: tuple[type, ...], item: CompiledCodec) -> CompiledCodec:
    """Return the codec for a map whose keys have some of the valid types."""
    most, pack_item, unpack_item = _most_items(item), item.pack, item.unpack
    allowed = frozenset(keys)

    def entries(value: Any) -> Any:
        if type(value) is not dict or len(value) > most:
            raise CodecMiss
        if not allowed.issuperset(map(type, value)):
            raise CodecMiss
        return value.items()

    def pack(value: Any, packer: Pack) -> Any:
        return {key: pack_item(each, packer) for key, each in entries(value)}

    def unpack(value: Any) -> Any:
        return {key: unpack_item(each) for key, each in entries(value)}

    return _around(item, dict, pack, unpack)._replace(keys=keys)


def of_fixed_list(items: Sequence[CompiledCodec]) -> CompiledCodec:
    """Return the codec for a list that has a fixed length, and a codec for each item."""

    def pack(value: Any, packer: Pack) -> Any:
        return [i.pack(each, packer) for i, each in zip(items, value, strict=True)]

    def unpack(value: Any) -> Any:
        if type(value) is not list:
            raise CodecMiss
        return [i.unpack(each) for i, each in zip(items, value, strict=True)]

    return CompiledCodec(pack, unpack, {list: list}, 1 + max(i.levels for i in items))


def of_collection(cls: type[Any], items: CompiledCodec) -> CompiledCodec:
    """Return the codec for a tuple, set or frozenset; `items` is that of a list."""
    code = ext.ENCODERS[cls][0]

    def pack(value: Any, packer: Pack) -> Any:
        if type(value) is not cls:
            raise CodecMiss
        parts = items.pack([*value], packer)
        data = packer(parts) if cls is tuple else ext.join_set(map(packer, parts))
        return extension((code, data))

    def unpack(value: Any) -> Any:
        return cls(items.unpack(unpack_parts(_data_of(value, code))))

    return CompiledCodec(pack, unpack, {cls: code}, items.levels, shape=items.shape)


def of_outermost_row(row: CompiledCodec) -> CompiledCodec | None:
    """Return the codec that sends a row with its shape; None if it has no rows inside."""
    if row.shape is None or not any(row.shape[1].values()):
        return None
    head = msgpack.packb([*row.shape, None]).removesuffix(msgpack.packb(None))
    pack_row, unpack_row = row.pack, row.unpack
    tries_plain = HAS_ORMSGPACK and is_on("native_validation")

    def pack(value: Any, packer: Pack) -> Any:
        nonlocal tries_plain
        parts = pack_row(value, packer)
        if not tries_plain or (data := pack_plain(parts)) is None:
            tries_plain = False  # the next instance is likely to be declined, too
            data = packer(parts)
        return extension((ext.ROWS, head + data))

    def unpack(value: Any) -> Any:
        data = _data_of(value, ext.ROWS)
        if not data.startswith(head):
            raise CodecMiss
        return unpack_row(unpack_parts(data[len(head) :]))

    return CompiledCodec(pack, unpack, {}, row.levels)


def of_scalar(cls: type) -> CompiledCodec:
    """Return the codec for another type of `extensions.py`, such as a date."""
    code, take = ext.ENCODERS[cls]
    build = ext.DECODERS[code]

    def pack(value: Any, packer: Pack) -> Any:
        if type(value) is not cls:
            raise CodecMiss
        return extension((code, packer(take(value))))

    def unpack(value: Any) -> Any:
        return build(unpack_plain(_data_of(value, code)))

    return CompiledCodec(pack, unpack, {cls: code}, 1)


def of_enum(cls: type, name: str, members: dict[bytes, Any]) -> CompiledCodec:
    """Return the codec for an enum; `members` maps encoded members to members."""
    packed = {
        id(each): extension((ext.INSTANCE, data)) for data, each in members.items()
    }

    def pack(value: Any, _: Pack) -> Any:
        if type(value) is not cls:
            raise CodecMiss
        return packed[id(value)]

    def unpack(value: Any) -> Any:
        return members[_data_of(value, ext.INSTANCE)]

    return CompiledCodec(pack, unpack, {cls: name.encode()}, 1)
