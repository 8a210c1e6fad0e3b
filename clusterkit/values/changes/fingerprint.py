"""`Fingerprint`: tells whether an instance was made by this version of its class.

It is equal in all processes that run the same source on the same version of Python. So
it has no addresses, no names of modules, and no order of a set.
"""

from __future__ import annotations

from enum import Enum
from functools import partial
from inspect import unwrap
from types import CodeType, FunctionType, UnionType
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    Final,
    Literal,
    Union,
    get_args,
    get_origin,
)
from zlib import crc32

from clusterkit.annotations.evaluation import hints_of
from clusterkit.annotations.forms import aliased, is_typed_dict

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

SIZE: Final = 4
"""Bytes of each checksum in a fingerprint."""

_MAX_LEVELS: Final = 24  # of annotations and constraints inside each other


class Fingerprint:
    """Checksums of a class.

    Args:
        types: The annotations of its fields.
        checks: All else that decides what its constructor does with a value.

    Attributes:
        short: The checksum of all that. Messages carry it.
        long: `short`, then a checksum of the name and type of each field. Stored values
            carry it, because they outlive changes to other fields.
        has_code: Whether the constructor runs functions of the application.
    """

    def __init__(self, types: Mapping[str, Any], checks: Iterable[Any]) -> None:
        whole, bare = _Description(with_checks=True), _Description(with_checks=False)
        self.short = _checksum(whole.of([types, *checks]))
        self._fields = {
            name: _checksum(f"{name}:{bare.of(kind)}") for name, kind in types.items()
        }
        self.long = self.short + b"".join(self._fields.values())
        self.has_code = whole.has_code

    def matches(self, other: object) -> bool:
        """Return whether `other` is a fingerprint of the same version of the class."""
        return type(other) is bytes and other.startswith(self.short)

    def same_fields(self, other: bytes) -> set[str]:
        """Return the fields that have the same type in another `long` fingerprint."""
        theirs = {other[at : at + SIZE] for at in range(SIZE, len(other), SIZE)}
        return {name for name, ours in self._fields.items() if ours in theirs}


def checksum_of(thing: Any) -> str:
    """Return the checksum of an annotation, a constraint, a function, or a list of such."""
    return _checksum(_Description(with_checks=True).of(thing)).hex()


def _checksum(text: str) -> bytes:
    return crc32(text.encode(errors="replace")).to_bytes(SIZE)


class _Description:
    """Turns annotations, constraints and functions into text."""

    def __init__(self, *, with_checks: bool) -> None:
        self.has_code = False
        self._with_checks = with_checks
        self._open: list[int] = []

    def of(self, thing: Any) -> str:
        if id(thing) in self._open or len(self._open) > _MAX_LEVELS:
            return "…"
        self._open.append(id(thing))
        try:
            return self._of_type(thing) or self._of_code(thing) or self._of_data(thing)
        finally:
            self._open.pop()

    def _of_all(self, things: Iterable[Any], *, ordered: bool = True) -> str:
        texts = map(self.of, things)
        return f"[{','.join(texts if ordered else sorted(texts))}]"

    def _of_type(self, thing: Any) -> str | None:
        origin, arguments = get_origin(thing), get_args(thing)
        if origin is Annotated and not self._with_checks:
            return self.of(arguments[0])
        if origin in (Union, UnionType, Literal):  # `typing` keeps no order of these
            return self._of_all(arguments, ordered=False)
        if origin is not None:
            return self.of(origin) + self._of_all(arguments)
        meant = hints_of(thing) if is_typed_dict(thing) else aliased(thing)
        if meant is not None:
            return self.of(meant)
        if not isinstance(thing, type):
            return None
        # Another registered class has a fingerprint of its own.
        return thing.__name__ + self._of_all(thing if issubclass(thing, Enum) else ())

    def _of_code(self, thing: Any) -> str | None:
        if isinstance(thing, partial):
            return self._of_all([thing.func, thing.args, thing.keywords])
        if isinstance(thing, CodeType):
            return self._of_all([thing.co_code, thing.co_names, thing.co_consts])
        function = getattr(thing, "__func__", thing)
        if not isinstance(function, FunctionType):
            return None
        function = unwrap(function)
        is_pydantic = str(getattr(function, "__module__", "")).startswith("pydantic.")
        if is_pydantic or not hasattr(function, "__code__"):
            return "function"
        self.has_code = True
        return self.of(function.__code__)

    def _of_data(self, thing: Any) -> str:
        if isinstance(thing, Enum):
            return thing.name + self.of(thing.value) if thing.name else "flags"
        if isinstance(thing, dict):
            return self._of_all(list(thing.items()), ordered=False)
        if isinstance(thing, (list, tuple, set, frozenset)):
            return self._of_all(thing, ordered=isinstance(thing, (list, tuple)))
        kind = type(thing)
        if kind.__module__.startswith(("pydantic.", "annotated_types")):
            names = getattr(kind, "__dataclass_fields__", None) or (
                "metadata",
                "pattern",
            )
            parts = [getattr(thing, name, None) for name in names]
            return kind.__name__ + self._of_all(parts)
        is_plain = kind.__module__ in (
            "builtins",
            "datetime",
            "decimal",
            "re",
            "typing",
        )
        text = repr(thing) if is_plain else kind.__name__
        return kind.__name__ if " at 0x" in text else text
