"""The numpy arrays of a local message: which ones need a copy, and how it is made.

A writable array is copied, and a read-only one is shared. Numpy is never imported here, since a
program that sends an array has done that.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

_WRITABLE: Final = 0x400
"""`NPY_ARRAY_WRITEABLE`. `flags.writeable` warns for the results of `broadcast_arrays`."""


def has_memory(cls: type) -> bool:
    """Return whether a class is one of arrays, or of their structured items, which are views."""
    numpy = sys.modules.get("numpy")
    # Another thread may be importing it.
    return issubclass(cls, (getattr(numpy, "ndarray", ()), getattr(numpy, "void", ())))


def is_read_only(array: Any) -> bool:
    """Return whether an array itself refuses changes, whatever it is a view of."""
    return not array.flags.num & _WRITABLE


def copy_of(array: Any) -> tuple[Any, list[Any]]:
    """Return a copy of an array, and views of the parts that hold the same objects."""
    numpy = sys.modules["numpy"]
    if isinstance(array, numpy.void):
        new = numpy.asarray(array).copy()
        return new[()], [*_holders_of_objects(new)]
    new = array.copy(order="A")
    for name, attribute in getattr(array, "__dict__", {}).items():
        vars(new).setdefault(name, attribute)  # a subclass may not pass them on
    return new, [*_holders_of_objects(new.view(numpy.ndarray))]


def _holders_of_objects(array: Any) -> Iterator[Any]:
    if array.dtype.kind == "O":
        yield array
    elif array.dtype.hasobject:
        for name in array.dtype.names or ():
            yield from _holders_of_objects(array[name])


def fill(holder: Any, items: list[Any]) -> None:
    """Put objects into an array, without taking a list among them for a row."""
    holder.flat[:] = sys.modules["numpy"].fromiter(items, object, len(items))
