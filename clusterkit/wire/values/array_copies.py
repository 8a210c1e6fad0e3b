"""The numpy arrays of a local message: which ones need a copy, and how it is made.

A read-only array is shared, unless it is a view of memory that can still be written through
another object. Numpy is never imported here, since a program that sends an array has done that.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterator


def has_memory(cls: type) -> bool:
    """Return whether a class is one of arrays, or of their structured items, which are views."""
    numpy = sys.modules.get("numpy")
    # Another thread may be importing it.
    return issubclass(cls, (getattr(numpy, "ndarray", ()), getattr(numpy, "void", ())))


def is_constant(array: Any) -> bool:
    """Return whether nobody can change an array without making it writable first.

    A writable base counts only if more than its view refers to it. So the result of
    `numpy.arange(6).reshape(2, 3)` is a constant once it is read-only.
    """
    if array.flags.writeable:
        return False
    base = _base_of(array)
    while base is not None:
        if _is_writable(base) and sys.getrefcount(base) > _REFERENCES_OF_ONE_VIEW:
            return False
        base = _base_of(base)
    mask: Any = getattr(array, "__dict__", {}).get("_mask")  # of a masked array
    return not (has_memory(type(mask)) and mask.flags.writeable)


def _references_of_one_view() -> int:
    """Return the count that `is_constant` sees for such a base; versions of Python differ."""
    view = [bytearray()]
    base = view[0]
    return sys.getrefcount(base)


_REFERENCES_OF_ONE_VIEW: Final = _references_of_one_view()


def _base_of(view: Any) -> Any:
    return view.obj if type(view) is memoryview else getattr(view, "base", None)


def _is_writable(base: Any) -> bool:
    if has_memory(type(base)):
        return bool(base.flags.writeable)
    try:
        with memoryview(base) as view:
            return not view.readonly
    except TypeError:  # it is no buffer, and only keeps the memory alive
        return False


def copy_of(array: Any) -> tuple[Any, list[Any]]:
    """Return a copy of an array, and writable views of the parts that hold the same objects.

    The copy has the class of the array, and is read-only if that is.
    """
    numpy = sys.modules["numpy"]
    if isinstance(array, numpy.void):
        new = numpy.asarray(array).copy()
        return new[()], [*_holders_of_objects(new)]
    is_broadcast = type(array) is numpy.ndarray and 0 in array.strides
    if is_broadcast and not array.flags.writeable:  # its copy could be far larger
        once = tuple(slice(None if stride else 1) for stride in array.strides)
        new = array[once].copy()
        return numpy.broadcast_to(new, array.shape), [*_holders_of_objects(new)]
    new = array.copy(order="A")
    for name, attribute in getattr(array, "__dict__", {}).items():
        vars(new).setdefault(name, attribute)  # a subclass may not pass them on
    holders = [*_holders_of_objects(new.view(numpy.ndarray))]
    if not array.flags.writeable:
        new.flags.writeable = False
    return new, holders


def _holders_of_objects(array: Any) -> Iterator[Any]:
    if array.dtype.kind == "O":
        yield array
    elif array.dtype.hasobject:
        for name in array.dtype.names or ():
            yield from _holders_of_objects(array[name])


def fill(holder: Any, items: list[Any]) -> None:
    """Put objects into an array, without taking a list among them for a row."""
    holder.flat[:] = sys.modules["numpy"].fromiter(items, object, len(items))
