"""The arrays and scalars of numpy, which travel without `register`.

An array has the form of an instance of a registered class, so a release that lacks this
module names it in its error. Its content is bytes: a header, then the items.

Only an array that arrives imports numpy. A program that sends one has imported it.
"""

from __future__ import annotations

import json
import sys
from importlib import import_module
from math import prod
from struct import Struct
from typing import TYPE_CHECKING, Any, Final

import msgpack

from clusterkit.errors import not_installed
from clusterkit.values.classes.class_codecs import Conversion
from clusterkit.values.classes.registration import register_conversion
from clusterkit.values.packed import dtypes
from clusterkit.values.packed.extensions import INSTANCE
from clusterkit.values.packed.headers import array_header, bin_header, pack

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

NAME: Final = "numpy array"
"""The name of the class in messages and stored values."""

_BEFORE_CONTENT: Final = array_header(2) + pack(NAME)
_CONTENT_AT: Final = len(_BEFORE_CONTENT + bin_header(0))
_LENGTH: Final = Struct(">I")  # of the header of an array
_EXT_32: Final = Struct(">cIB")
_JSON: Final = json.JSONEncoder(separators=(",", ":"))


class Long(ValueError):
    """Interrupts a packer, which would copy a long array twice; see `pack_in_parts`."""


class TooLarge(ValueError):
    """An array alone exceeds the limit of a message, so it was not copied."""

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.size = size

    def __str__(self) -> str:
        return f"the array has {self.size} bytes, more than max_message"


def is_numpy(value: object) -> bool:
    """Return whether a value is an array, also of a subclass, or a scalar of numpy."""
    numpy, cls = sys.modules.get("numpy"), type(value)
    # Another thread may be importing it.
    return issubclass(cls, getattr(numpy, "ndarray", ())) or (
        issubclass(cls, getattr(numpy, "generic", ())) and cls.__module__ == "numpy"
    )


def is_array(value: object) -> bool:
    """Return whether a value is an array, and not of a subclass."""
    return type(value) is getattr(sys.modules.get("numpy"), "ndarray", None)


def plain_scalar(value: Any) -> Any:
    """Return the bool, int, float, str or bytes that a scalar equals, else None."""
    if not is_numpy(value) or issubclass(type(value), sys.modules["numpy"].ndarray):
        return None
    dtype = value.dtype
    return value.item() if dtype.kind in "biufSU" and dtype.char != "g" else None


def canonical(value: Any) -> Any:
    """Return a scalar as it arrives, an array in C's order, and all else as it is."""
    if is_array(value):
        return value.copy() if value.flags.fnc else value
    plain = plain_scalar(value)
    return value if plain is None else plain


def for_json(value: Any) -> Any:
    """Return an array or scalar as lists, maps and text; call it again for their items."""
    names, dtype = value.dtype.names, value.dtype
    if names is None and dtype.kind not in "Mmc" and dtype.char != "g":
        return value.tolist()
    if value.ndim:
        return list(value)
    return str(value) if names is None else {name: value[name] for name in names}


def packable(value: Any, longest: int, limit: int) -> Any:
    """Return what msgpack can pack for an array or a scalar.

    Raises:
        TooLarge: It has more than `limit` bytes.
        Long: It has more than `longest` bytes.
        TypeError: As for `payload`.
    """
    plain = plain_scalar(value)
    if plain is not None:
        return plain
    if value.nbytes > limit:
        raise TooLarge(value.nbytes)
    if value.nbytes > longest:
        raise Long
    return msgpack.ExtType(INSTANCE, b"".join(payload(value)))


def payload(value: Any) -> list[Any]:
    """Return the payload of the extension value in two parts; the second is the items.

    They are the array's own memory, unless that has gaps.

    Raises:
        TypeError: The value is of a subclass, or its dtype cannot be sent.
    """
    numpy = sys.modules["numpy"]
    is_scalar = isinstance(value, numpy.generic)
    if not (is_scalar or is_array(value)):
        advice = "numpy.asarray(value)"
        if hasattr(value, "mask"):
            advice = "value.data and value.mask"
        raise TypeError(
            f"{type(value).__qualname__} is not a plain numpy array; send {advice}, or "
            "register() it on both nodes, with encode= and decode="
        )
    array = numpy.asarray(value)
    order = "F" if array.flags.fnc else "C"
    shape = None if is_scalar else array.shape
    header = _JSON.encode([dtypes.describe(array.dtype), shape, order]).encode()
    items = dtypes.with_zero_padding(array, order).ravel(order).view("u1").data
    size = _LENGTH.size + len(header) + len(items)
    head = _BEFORE_CONTENT + bin_header(size) + _LENGTH.pack(len(header)) + header
    return [head, items]


def pack_in_parts(value: Any, packer: Callable[[Any], bytes]) -> Iterator[Any]:
    """Yield the encoding of a value in parts; the items of a long array are one part.

    Args:
        value: Any value.
        packer: Raises `Long` for a long array, and for lists and maps that contain one.
    """
    try:
        data = packer(value)
    except Long:
        data = None
    if data is not None:
        yield data
    elif isinstance(value, dict):
        yield _map_header(len(value))
        for key, item in value.items():
            yield packer(key)
            yield from pack_in_parts(item, packer)
    elif isinstance(value, list):
        yield array_header(len(value))
        for item in value:
            yield from pack_in_parts(item, packer)
    else:
        parts = payload(value)
        yield _EXT_32.pack(b"\xc9", sum(map(len, parts)), INSTANCE)
        yield from parts


def _map_header(count: int) -> bytes:
    first, *rest = array_header(count)
    return bytes([first + 2 if rest else first - 0x10, *rest])


def is_payload(data: bytes) -> bool:
    """Return whether the payload of an instance is that of an array."""
    size = len(data) - _CONTENT_AT
    return data.startswith(_BEFORE_CONTENT + bin_header(size))


def unpack_in_place(data: bytes) -> list[Any]:
    """Return name and content of an array's payload; msgpack would copy the content."""
    return [NAME, memoryview(data)[_CONTENT_AT:]]


def _build(content: Any) -> Any:
    """Return a writable array that owns its memory, or a scalar."""
    try:
        numpy = import_module("numpy")
    except ModuleNotFoundError as error:
        raise not_installed("a numpy array", "numpy") from error
    view = memoryview(content)
    begin = _LENGTH.size + int.from_bytes(view[: _LENGTH.size], "big")
    try:
        description, shape, order = json.loads(str(view[_LENGTH.size : begin], "utf-8"))
        dtype, lengths = dtypes.build(description), dtypes.shape_of(shape)
        if order not in ("C", "F"):
            raise ValueError(f"unknown order {order!r:.20}")  # noqa: TRY301
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise ValueError(f"a numpy array has an invalid header: {error}") from error
    size, found = prod(lengths) * dtype.itemsize, len(view) - begin
    if size != found:
        raise ValueError(f"a numpy array has {found} bytes, but its header says {size}")
    array = numpy.empty(lengths, dtype, order)
    array.ravel(order).view("u1").data[:] = view[begin:]
    return array[()] if shape is None else array


class _Arrays:
    """Stands for `ndarray` among the registered classes, so that numpy is not imported."""


register_conversion(_Arrays, NAME, Conversion(payload, lambda data, _: _build(data)))
