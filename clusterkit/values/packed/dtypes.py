"""Describes numpy's dtypes as plain data, and builds them from such descriptions.

Only a dtype whose bytes mean the same in every process has a description. Text from a peer
reaches numpy's parser only if it matches `_SIMPLE`. The callers have imported numpy.
"""

from __future__ import annotations

import re
import sys
from contextlib import suppress
from math import prod
from typing import Any, Final

MAX_DIMENSIONS: Final = 64
"""The limit of numpy 2."""

MAX_LEVELS: Final = 16
"""Levels to which structured types may nest."""

_SIMPLE: Final = (
    r"\|(b1|[iu]1|[SV][1-9][0-9]{0,8})"
    r"|[<>]([iuf][248]|c8|c16|U[1-9][0-9]{0,7}"
    r"|[mM]8(\[([1-9][0-9]{0,8})?([YMWDhm]|[munpfa]?s)\])?)"
)


def describe(dtype: Any) -> Any:
    """Return the description of a dtype.

    Raises:
        TypeError: It has none. The message says what to send instead.
    """
    with suppress(TypeError, ValueError):
        description = _describe(dtype)
        # Titles of fields get lost, and the types of other packages look like raw bytes.
        back = build(description)
        if back == dtype and back.kind == dtype.kind:
            return description
    if dtype.hasobject:
        why = "holds references to objects; send value.tolist()"
    elif dtype.char in "gG":
        why = "differs between machines; convert it with astype()"
    else:
        why = "is not supported; convert it with astype()"
    raise TypeError(f"a numpy array of dtype {dtype!s:.200} {why}")


def _describe(dtype: Any) -> Any:
    if dtype.names is None:
        return dtype.str
    fields = []
    for name in dtype.names:
        field, offset = dtype.fields[name][:2]
        fields.append([name, _describe(field.base), [*field.shape], offset])
    return [dtype.itemsize, fields]


def build(description: Any, levels: int = MAX_LEVELS) -> Any:
    """Return the dtype for a description.

    Raises:
        TypeError, ValueError, OverflowError: The description is invalid.
    """
    numpy = sys.modules["numpy"]
    if type(description) is str:
        if not re.fullmatch(_SIMPLE, description):
            raise ValueError(f"unknown dtype {description!r:.40}")
        return numpy.dtype(description)
    size, fields = description
    if levels < 1:
        raise ValueError(f"the dtype is nested deeper than {MAX_LEVELS}")
    if type(size) is not int or not 0 < size < 2**31:
        raise ValueError(f"an item cannot have {size!r:.40} bytes")
    names, formats, offsets = [], [], []
    for name, inner, shape, offset in fields:
        base, lengths = build(inner, levels - 1), shape_of(shape)
        # Not left to numpy, whose sums of sizes can overflow.
        if not 0 <= offset <= size - base.itemsize * prod(lengths):
            raise ValueError(f"the field {name!r:.40} lies outside its item")
        names.append(name)
        formats.append((base, lengths) if lengths else base)
        offsets.append(offset)
    return numpy.dtype(
        {"names": names, "formats": formats, "offsets": offsets, "itemsize": size}
    )


def shape_of(shape: Any) -> tuple[int, ...]:
    """Return the lengths that a peer has sent; None stands for those of a scalar.

    Raises:
        ValueError: They are no shape.
    """
    if shape is None:
        return ()
    if not (
        type(shape) is list
        and len(shape) <= MAX_DIMENSIONS
        and all(type(length) is int and 0 <= length < 2**63 for length in shape)
    ):
        raise ValueError(f"{shape!r:.40} is not a shape")
    return tuple(shape)


def with_zero_padding(array: Any, order: str) -> Any:
    """Return an equal array that has zeros between and behind its fields.

    Padding holds whatever the memory held before. In a view of some fields, it holds
    the other fields.
    """
    if not _has_padding(array.dtype):
        return array
    clean = sys.modules["numpy"].zeros(array.shape, array.dtype, order)
    _copy_fields(array, clean)
    return clean


def _has_padding(dtype: Any) -> bool:
    if dtype.names is None:
        return False
    end = 0
    for field, offset in map(dtype.fields.get, dtype.names):
        if offset != end or _has_padding(field.base):
            return True
        end += field.itemsize
    return bool(end != dtype.itemsize)


def _copy_fields(source: Any, target: Any) -> None:
    if source.dtype.names is None:
        target[...] = source
    for name in source.dtype.names or ():
        _copy_fields(source[name], target[name])
